// Installs the tools that use qBittorrent's Web API into the tool cache. Each function throws if that fails.

import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { hasProgram, runProgram } from '@skep/testing/harness/processes.ts'
import { getOrCreateCachedFolder, keyOf } from '@skep/testing/tools/cache.ts'

const INSTALL_TIMEOUT_MS = 900_000
/** FlexGet and qbit-manage pin different versions of their dependencies, so each has its own directory. */
export const PYPI_PACKAGES = {
  flexget: ['flexget==3.22.8', 'qbittorrent-api==2026.12.1'],
  monitoring: ['prometheus-qbittorrent-exporter==1.7.0', 'qbittorrent-api==2026.12.1'],
  qbitManage: ['qbit-manage==4.14.0'],
}
const NPM_PACKAGES = ['@ctrl/qbittorrent@9.14.0', 'flood@4.20.1']
const GO_MODULE = 'github.com/autobrr/go-qbittorrent@v1.16.0'

/** Runs a command and returns its standard output. Throws with its output if it fails. */
export async function runOrThrow(
  command: readonly string[],
  options: { cwd?: string; env?: NodeJS.ProcessEnv } = {},
): Promise<string> {
  const { code, out, err } = await runProgram(command, { ...options, timeoutMs: INSTALL_TIMEOUT_MS })
  if (code !== 0) throw new Error(`${command[0]} failed: ${(out + err).slice(-2000)}`)
  return out
}

/** Returns the Python executable of a virtual environment that has these packages. */
export async function installPython(packages: readonly string[]): Promise<string> {
  const version = await runOrThrow(['python3', '--version'])
  const folder = await getOrCreateCachedFolder(
    `qbittorrent-python-${keyOf([version, ...packages])}`,
    async (venv) => {
      await runOrThrow(['python3', '-m', 'venv', '--symlinks', venv])
      await runOrThrow([
        join(venv, 'bin/python'),
        '-m',
        'pip',
        'install',
        '--quiet',
        '--no-compile',
        ...packages,
      ])
    },
  )
  return join(folder, 'bin/python')
}

/** Returns the `node_modules` directory with the npm packages. */
export async function installNpmPackages(): Promise<string> {
  const folder = await getOrCreateCachedFolder(`qbittorrent-npm-${keyOf(NPM_PACKAGES)}`, async (prefix) => {
    writeFileSync(join(prefix, 'package.json'), '{ "private": true }')
    await runOrThrow([
      'npm',
      'install',
      '--prefix',
      prefix,
      '--ignore-scripts',
      '--no-fund',
      '--no-audit',
      ...NPM_PACKAGES,
    ])
  })
  return join(folder, 'node_modules')
}

/** Returns the path of a program from a conda-forge package. */
async function installFromConda(spec: string, program: string): Promise<string> {
  const folder = await getOrCreateCachedFolder(`qbittorrent-conda-${keyOf([spec])}`, async (parent) => {
    const channel = ['--override-channels', '--channel', 'conda-forge']
    await runOrThrow([
      'micromamba',
      'create',
      '--yes',
      '--quiet',
      '--prefix',
      join(parent, 'env'),
      ...channel,
      spec,
    ])
  })
  return join(folder, 'env/bin', program)
}

/** Builds the Go program in `source` with go-qbittorrent, and returns its path. */
export async function buildGoConsumer(source: string): Promise<string> {
  const folder = await getOrCreateCachedFolder(
    `qbittorrent-go-${keyOf([GO_MODULE, readFileSync(source)])}`,
    async (cwd) => {
      const go = hasProgram('go') ? 'go' : await installFromConda('go-nocgo', 'go')
      cpSync(source, join(cwd, 'main.go'))
      for (const args of [
        ['mod', 'init', 'consumer'],
        ['get', GO_MODULE],
        ['build', '-mod=mod', '-o', 'consumer'],
      ])
        await runOrThrow([go, ...args], { cwd, env: { ...process.env, CGO_ENABLED: '0' } })
    },
  )
  return join(folder, 'consumer')
}
