// Browser tests in Chromium: the API through Connect-Web with the Connect and gRPC-Web protocols. The test
// page is served from the tracker's origin, because cross-origin calls are blocked. Modules are resolved with
// an import map, without a bundler.

import { readFileSync } from 'node:fs'
import { stripTypeScriptTypes } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { Browser } from '@skep/testing/harness/playwright.ts'
import type { StepResult } from './conformance.ts'
import { installNpmPackages } from './install.ts'

/** Returns the URL path at which the test page loads a module: `/e2e` followed by its file path. */
function moduleUrlPath(specifier: string, from?: string): string {
  return `/e2e${fileURLToPath(import.meta.resolve(specifier, from))}`
}

async function importMap(): Promise<string> {
  const web = join(await installNpmPackages(), 'node_modules/@connectrpc/connect-web/dist/esm/index.js')
  const names = [
    '@bufbuild/protobuf',
    '@bufbuild/protobuf/codegenv2',
    '@bufbuild/protobuf/wkt',
    '@bufbuild/protobuf/wire',
    '@bufbuild/protobuf/reflect',
    '@bufbuild/protovalidate/gen/buf/validate/validate_pb.js',
    '@connectrpc/connect',
    '@connectrpc/connect/protocol',
    '@connectrpc/connect/protocol-connect',
    '@connectrpc/connect/protocol-connect-websocket',
    '@connectrpc/connect/protocol-grpc',
    '@connectrpc/connect/protocol-grpc-web',
    '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js',
  ]
  const imports = Object.fromEntries(names.map((name) => [name, moduleUrlPath(name)]))
  return JSON.stringify({ imports: { ...imports, '@connectrpc/connect-web': `/e2e${web}` } })
}

function pageScript(token: string, transport: string, number: number): string {
  return `
  import { Code, ConnectError, createClient } from '@connectrpc/connect'
  import { ${transport} } from '@connectrpc/connect-web'
  import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
  import { runConformanceSteps } from '/e2e${join(import.meta.dirname, 'conformance.ts')}'
  const withToken = (next) => (request) => {
    request.header.set('authorization', 'Bearer ${token}')
    return next(request)
  }
  const client = (interceptors) => createClient(Tracker, ${transport}({ baseUrl: location.origin, interceptors }))
  const context = { client: client([]), reader: client([withToken]), number: ${number}, Code, ConnectError }
  window.played = runConformanceSteps(context)
`
}

/** Runs the API test steps in a page. `transport` names the Connect-Web transport factory. */
export async function testApiInBrowser(
  browser: Browser,
  url: string,
  token: string,
  transport: 'createConnectTransport' | 'createGrpcWebTransport',
  number: number,
): Promise<StepResult[]> {
  const context = await browser.newContext()
  const map = await importMap()
  await context.route(`${url}/e2e/**`, async (route) => {
    const path = new URL(route.request().url()).pathname.slice('/e2e'.length)
    const text = path === '/' ? '' : readFileSync(path, 'utf8')
    const script = path.endsWith('.ts') ? stripTypeScriptTypes(text) : text
    await route.fulfill(
      path === '/'
        ? {
            contentType: 'text/html',
            body: `<script type="importmap">${map}</script><script type="module">${pageScript(token, transport, number)}</script>`,
          }
        : { contentType: 'text/javascript', body: script },
    )
  })
  const page = await context.newPage()
  const pageErrors: string[] = []
  page.on('pageerror', (error) => pageErrors.push(error.message))
  await page.goto(`${url}/e2e/`)
  const steps = await page.evaluate<StepResult[] | undefined>('window.played')
  await page.close()
  if (steps === undefined) throw new Error(`the script in the browser did not run: ${pageErrors.join(' ')}`)
  return steps
}

/** Checks that the browser blocks an API call from a page of another origin. */
export async function testCrossOrigin(browser: Browser, url: string): Promise<void> {
  const context = await browser.newContext()
  await context.route('http://other-origin.example/**', (route) =>
    route.fulfill({ contentType: 'text/html', body: '' }),
  )
  const page = await context.newPage()
  await page.goto('http://other-origin.example/')
  const call = `fetch('${url}/skep.tracker.v1.Tracker/Scrape', { method: 'POST',
    headers: { 'content-type': 'application/json' }, body: '{}' }).then((a) => String(a.status), () => 'refused')`
  const result = await page.evaluate<string>(call)
  if (result !== 'refused') throw new Error(`a cross-origin request got the result ${result}`)
  await page.close()
}
