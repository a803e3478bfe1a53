// Entry point of `npm run e2e -- kube-api`. Fetches Helm, kubectl and the API server, then runs the tests
// that need them (`*.kube.ts`). If the tools are unavailable, it prints the reason and exits with 0.

import { spawnSync } from 'node:child_process'
import { globSync } from 'node:fs'
import { resolve } from 'node:path'
import { print } from '@skep/testing/harness/suite.ts'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'
import { buildServers } from '../cluster/servers.ts'

const ROOT = resolve(import.meta.dirname, '../../../..')
const HELP = `Usage: npm run e2e -- kube-api [FILE ...]

Run the tests that need Helm, kubectl and a real Kubernetes API server on loopback: the given files, or all
*.kube.ts. Needs Linux, root and micromamba, which installs the servers on the first run.

Exit codes: 0 passed or skipped, 1 failed.`

async function main(chosen: readonly string[]): Promise<number> {
  if (chosen.includes('--help')) {
    print(HELP)
    return 0
  }
  const built = await buildServers(print)
  if (built.kind === 'missing') {
    reportMissingPrerequisite('kubernetes', built.reason)
    return 0
  }
  const files = chosen.length > 0 ? chosen : globSync('testing/e2e/kube/api/*.kube.ts', { cwd: ROOT })
  return (
    spawnSync(process.execPath, ['testing/run.ts', ...files], { cwd: ROOT, stdio: 'inherit' }).status ?? 1
  )
}

process.exitCode = await main(process.argv.slice(2))
