// Opens the web UI as a user would after `helm install`: in Chromium on an external host, through a node
// port, with a token created as the chart's notes describe.

import { runProgram } from '@skep/testing/harness/processes.ts'
import { findChromium, installNpmPackages } from '../../services/install.ts'
import { runCtl } from './certificates.ts'
import { getLeaderPod, getPodNode, type Scenario, type ScenarioContext, scaledTimeout } from './context.ts'
import { HTTP_PORT } from './lifecycle.ts'

const BROWSER_SCRIPT = new URL('../clients/browser.ts', import.meta.url).pathname
const BROWSER_TIMEOUT_MS = 60_000

/** Opens `path`, enters `secret` in the field labeled `label`, and returns the text that matches `wanted`. */
export async function readPageInBrowser(
  context: ScenarioContext,
  path: string,
  label: string,
  secret: string,
  wanted: string,
): Promise<string> {
  // External hosts can reach only the cluster, so install the browser and its packages from here first.
  findChromium()
  await installNpmPackages()
  const { outside, env, nodeAddress } = context.target.lab!
  const url = `https://${nodeAddress(await getPodNode(context, await getLeaderPod(context)))}:${HTTP_PORT}${path}`
  const command = [...outside, process.execPath, BROWSER_SCRIPT, url, label, secret, wanted]
  const { code, out, err } = await runProgram(command, { env, timeoutMs: scaledTimeout(BROWSER_TIMEOUT_MS) })
  if (code !== 0) throw new Error(`${url} does not show ${wanted}: ${err.trim().slice(0, 600)}`)
  return out
}

export const webUiScenario: Scenario = {
  name: 'page',
  what: "the cluster's web UI opens in Chromium through a node port",
  inDefaultTier: true,
  needsTestCluster: true,
  minutes: 3,
  async run(context) {
    const name = `e2e-${context.random.below(1 << 30)}`
    const { token } = await runCtl<{ token: string }>(context, 'token', 'add', name, '--role', 'reader')
    context.print(
      `  the web UI shows: ${await readPageInBrowser(context, '/app', 'Token', token, 'leads 3 replicas')}`,
    )
  },
}
