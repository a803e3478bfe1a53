// Commands for the chart's Helm hooks, which run as Jobs with their own RBAC permissions. One updates the
// CRDs before an upgrade. The other deletes a cluster on uninstall, while the operator is still there to
// finalize it. CRDs are never deleted, because that would delete all clusters.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { printErrorLines } from '@skep/cli/errors.ts'
import { FAILURE, OK, USAGE } from '@skep/cli/exit-codes.ts'
import { ApiError, NOT_FOUND } from '../api/clients.ts'
import { GROUP, type TrackerCluster } from '../api/types.ts'
import { type Kube, openKube } from '../kube/client.ts'
import { pathOf } from '../kube/kinds.ts'

/** How long to wait for an applied CRD to get the Established condition. */
const ESTABLISH_TIMEOUT_MS = 30_000
const DELETE_TIMEOUT_MS = 240_000
const POLL_MS = 500

/** The hooks' API client, output and timer. Tests replace them. */
export type HookDependencies = {
  readonly kube: Pick<Kube, 'request'>
  readonly print: (line: string) => void
  readonly wait: (ms: number) => Promise<void>
}

const defaultDependencies = (): HookDependencies => ({
  kube: openKube(),
  print: (line) => void process.stdout.write(`${line}\n`),
  wait: (ms) => sleep(ms),
})

export async function crdsCommand(args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: { folder: { type: 'string' } } })
  if (values.folder === undefined) {
    printErrorLines('operator crds requires --folder')
    return USAGE
  }
  const { folder } = values
  const files = readdirSync(folder).filter((name) => name.endsWith('.json'))
  return await applyDefinitions(
    files.map((name) => JSON.parse(readFileSync(join(folder, name), 'utf8')) as CrdManifest),
    defaultDependencies(),
  )
}

export type CrdManifest = {
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly status?: { readonly conditions?: readonly { readonly type: string; readonly status: string }[] }
}

/** Applies each CRD with server-side apply and waits until it is established. Returns an exit code. */
export async function applyDefinitions(
  definitions: readonly CrdManifest[],
  { kube, print, wait }: HookDependencies,
): Promise<number> {
  for (const definition of definitions) {
    const { name } = definition.metadata
    if (definition.kind !== 'CustomResourceDefinition' || !name.endsWith(`.${GROUP}`)) {
      print(`${name} is not a CustomResourceDefinition of ${GROUP}: no changes were made`)
      return FAILURE
    }
  }
  for (const definition of definitions) {
    const { name } = definition.metadata
    const path = `/apis/apiextensions.k8s.io/v1/customresourcedefinitions/${name}`
    await kube.request({
      method: 'PATCH',
      // Use Helm's field manager. With any other, a later release that installs these CRDs would fail with a
      // conflict.
      path: `${path}?fieldManager=helm&force=true`,
      contentType: 'application/apply-patch+yaml',
      body: definition,
    })
    if (
      !(await pollUntil(ESTABLISH_TIMEOUT_MS, wait, async () =>
        isEstablished(await kube.request({ method: 'GET', path })),
      ))
    ) {
      print(`${name}: applied, but not established after ${ESTABLISH_TIMEOUT_MS / 1000} s`)
      return FAILURE
    }
    print(`${name}: up to date`)
  }
  return OK
}

const isEstablished = (definition: unknown): boolean =>
  (definition as CrdManifest).status?.conditions?.some(
    (c) => c.type === 'Established' && c.status === 'True',
  ) === true

export async function deleteClusterCommand(args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: { namespace: { type: 'string' }, name: { type: 'string' } } })
  if (values.namespace === undefined || values.name === undefined) {
    printErrorLines('operator delete-cluster requires --namespace and --name')
    return USAGE
  }
  return await deleteCluster(values.namespace, values.name, defaultDependencies())
}

/**
 * Deletes a TrackerCluster and waits until it is gone, printing the operator's progress. Returns an exit
 * code.
 */
export async function deleteCluster(
  namespace: string,
  name: string,
  hook: HookDependencies,
): Promise<number> {
  const { kube, print, wait } = hook
  const path = pathOf('TrackerCluster', namespace, name)
  const read = (method: 'GET' | 'DELETE'): Promise<TrackerCluster | null> =>
    kube.request({ method, path }).then(
      (response) => response as TrackerCluster,
      (error) => {
        if (error instanceof ApiError && error.code === NOT_FOUND) return null
        throw error
      },
    )
  if ((await read('DELETE')) === null) {
    print(`${namespace}/${name} not found`)
    return OK
  }
  let lastPrinted = ''
  const gone = await pollUntil(DELETE_TIMEOUT_MS, wait, async () => {
    const left = await read('GET')
    const doing = left?.status?.lastStep?.message ?? 'waiting for the operator'
    if (left !== null && doing !== lastPrinted) print((lastPrinted = doing))
    return left === null
  })
  if (gone) {
    print(`${namespace}/${name} deleted`)
    return OK
  }
  print(
    `${namespace}/${name} still exists after ${DELETE_TIMEOUT_MS / 1000} s. Check that the operator is running. ` +
      `To delete it without the operator: kubectl -n ${namespace} patch tc ${name} --type=merge -p '{"metadata":{"finalizers":null}}'`,
  )
  return FAILURE
}

async function pollUntil(
  ms: number,
  wait: (ms: number) => Promise<void>,
  check: () => Promise<boolean>,
): Promise<boolean> {
  for (let waited = 0; ; waited += POLL_MS) {
    if (await check()) return true
    if (waited >= ms) return false
    await wait(POLL_MS)
  }
}
