// Runs a Docker daemon without a network, in the namespaces of a suite. It leaves other daemons alone.

import { globSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { basename, join } from 'node:path'
import { installPrograms } from '@skep/testing/harness/install.ts'
import { runProgram, startProgram } from '@skep/testing/harness/processes.ts'
import { getOrCreateCachedFolder, keyOf } from '@skep/testing/tools/cache.ts'
import { installCondaProgram } from '@skep/testing/tools/conda.ts'
import { bootstrapDebian, unpackDebianPackages } from '@skep/testing/tools/packages.ts'
import { ARCHITECTURES } from '../../../tools/release/names.ts'
import { installLockedPackages } from '../../../tools/release/platform.ts'
import { ROOT } from '../../../tools/release/version.ts'
import { writeBaseImage } from './base-image.ts'

export const TIMEOUT_MS = 900_000

/**
 * Runs a shell command, by default in the repository, and returns its standard output. Rejects if it fails.
 */
export async function sh(
  line: string,
  more: { cwd?: string; env?: NodeJS.ProcessEnv } = {},
): Promise<string> {
  const options = { cwd: ROOT, timeoutMs: TIMEOUT_MS, ...more }
  const { code, out, err } = await runProgram(['bash', '-eo', 'pipefail', '-c', line], options)
  if (code !== 0) throw new Error(`${line} exited with ${code}:\n${out}${err}`)
  return out
}

/** Returns an npm cache with all that `npm ci` downloads, for each architecture. */
function fillNpmCache(): Promise<string> {
  const lock = readFileSync(join(ROOT, 'package-lock.json'), 'utf8')
  return getOrCreateCachedFolder(`npm-ci-${keyOf([lock, ...ARCHITECTURES])}`, async (folder) => {
    const cwd = join(folder, 'project')
    for (const arch of ARCHITECTURES) installLockedPackages(cwd, arch, [`--cache=${folder}`])
    rmSync(cwd, { recursive: true })
  })
}

/** Downloads what is not cached. Call it first outside the namespaces. */
export async function installDocker() {
  // dmsetup brings a library that the daemon needs.
  installPrograms('containerd', 'runc', 'iptables', 'dmsetup', 'debootstrap')
  await bootstrapDebian()
  return {
    docker: await unpackDebianPackages('docker', ['docker.io']),
    compose: await installCondaProgram('docker-compose=5.5.1', 'docker-compose'),
    npmCache: await fillNpmCache(),
  }
}

/** Starts the daemon with the Dockerfile's base image, and makes `docker` in this process's `PATH` use it. */
export async function startDocker(folder: string, ...daemonFlags: string[]): Promise<AsyncDisposable> {
  const { docker, compose, npmCache } = await installDocker()
  const [memory, config, cgroup] = [join(folder, 'memory'), join(folder, 'config'), basename(folder)]
  for (const path of ['/run', '/etc/docker', memory]) {
    mkdirSync(path, { recursive: true })
    await sh(`mount -t tmpfs tmpfs '${path}'`)
  }
  // Swarm needs an interface other than loopback.
  await sh(`ip link set lo up; ip link add eth0 up type veth peer name gateway; ip link set gateway up
    ip address add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1`)
  mkdirSync(join(config, 'cli-plugins'), { recursive: true })
  symlinkSync(compose, join(config, 'cli-plugins/docker-compose'))
  Object.assign(process.env, {
    PATH: `${docker}/usr/bin:${docker}/usr/sbin:${process.env.PATH}`,
    DOCKER_CONFIG: config,
    DOCKER_HOST: 'unix:///run/docker.sock',
  })
  const flags = [
    `--data-root=${memory}/docker`,
    `--cgroup-parent=/${cgroup}`,
    '--exec-opt=native.cgroupdriver=cgroupfs',
    ...daemonFlags,
  ]
  const daemon = startProgram(['dockerd', ...flags], { log: join(folder, 'dockerd.log') })
  await daemon.waitForLog(/API listen on/, TIMEOUT_MS)

  const base = join(memory, 'base')
  const env = [...(await writeBaseImage(base)), 'npm_config_cache=/npm-cache', 'npm_config_offline=true']
  const changes = env.map((line) => `--change 'ENV ${line}'`).join(' ')
  await sh(`cp -a '${npmCache}' '${base}/npm-cache'
    tar -C '${base}' -c . | docker import ${changes} - node:26-slim; rm -r '${base}'`)
  return {
    async [Symbol.asyncDispose]() {
      await sh('docker swarm leave --force || true; docker ps --quiet | xargs -r docker rm --force || true')
      await daemon.stop()
      // Namespaces do not remove cgroups.
      const paths = globSync(`/sys/fs/cgroup/{,*/}${cgroup}/**/`).sort().reverse()
      await runProgram(['rmdir', ...paths])
    },
  }
}
