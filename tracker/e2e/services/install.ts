// Installs the third-party clients for the API tests: Connect-Web and grpcio go into the tool cache.
// Each function throws if its tool cannot be installed.

import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { getOrCreateCachedFolder, keyOf } from '@skep/testing/tools/cache.ts'

const PINNED_NPM_PACKAGES = ['@connectrpc/connect-web@2.4.2']
const PINNED_PYPI_PACKAGES = ['grpcio==1.86.1', 'grpcio-status==1.86.1', 'grpcio-tools==1.86.1']
/** Timeout for an installation, in case the registry is unreachable. */
const INSTALL_TIMEOUT_MS = 180_000

function runCommand(command: string, ...args: string[]): string {
  const done = spawnSync(command, args, { encoding: 'utf8', timeout: INSTALL_TIMEOUT_MS })
  if (done.error !== undefined) throw done.error
  if (done.status !== 0) throw new Error(`${command}: ${done.stderr.trim().split('\n').at(-1)}`)
  return done.stdout.trim()
}

/** Installs the npm packages and returns the directory that contains `node_modules`. */
export function installNpmPackages(): Promise<string> {
  return getOrCreateCachedFolder(`services-npm-${keyOf(PINNED_NPM_PACKAGES)}`, async (folder) => {
    writeFileSync(join(folder, 'package.json'), '{ "private": true, "type": "module" }')
    runCommand(
      'npm',
      'install',
      '--prefix',
      folder,
      '--ignore-scripts',
      '--no-fund',
      '--no-audit',
      ...PINNED_NPM_PACKAGES,
    )
  })
}

/** Returns the Python executable of a virtual environment that has grpcio. */
export async function preparePython(): Promise<string> {
  if (!hasProgram('python3')) throw new Error('python3 is not installed')
  const version = runCommand('python3', '-c', 'import sys; print("%d.%d" % sys.version_info[:2])')
  const folder = await getOrCreateCachedFolder(
    `services-python${version}-${keyOf(PINNED_PYPI_PACKAGES)}`,
    async (venv) => {
      runCommand('python3', '-m', 'venv', '--symlinks', venv)
      const quiet = ['--quiet', '--disable-pip-version-check', '--only-binary', ':all:']
      runCommand(join(venv, 'bin/python'), '-m', 'pip', 'install', ...quiet, ...PINNED_PYPI_PACKAGES)
    },
  )
  return join(folder, 'bin/python')
}
