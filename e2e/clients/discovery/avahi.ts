// Runs Avahi, the usual mDNS responder on Linux, on a test host, as an independent check of Skep's DNS-SD. It
// has a private D-Bus and does not touch the machine's own Avahi.

import { spawnSync } from 'node:child_process'
import type { Host } from '@skep/testing/harness/network.ts'
import { hasProgram, type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { until } from '@skep/testing/harness/wait.ts'

const READY_TIMEOUT_MS = 20_000
/** Mounts a private /run, then starts D-Bus and Avahi in one process group. */
const START_SCRIPT = `mount -t tmpfs none /run && mkdir -p /run/dbus /run/avahi-daemon
dbus-daemon --system --nofork --nopidfile &
while [ ! -S /run/dbus/system_bus_socket ]; do sleep 0.05; done
exec avahi-daemon --no-drop-root --no-rlimits --no-chroot`

export type Avahi = {
  /**
   * Returns the resolved services from avahi-browse. Each has these fields: interface, protocol, name, type,
   * domain, host, address, port, TXT.
   */
  browse(type: string): string[][]
  /** Command prefix for running Avahi's tools against this instance. */
  readonly enter: readonly string[]
  stop(): Promise<void>
}

/** The required Debian packages. */
export const AVAHI_PACKAGES = ['avahi-daemon', 'avahi-utils', 'dbus']
export const hasAvahi = (): boolean => ['avahi-daemon', 'avahi-browse', 'dbus-daemon'].every(hasProgram)

export async function startAvahi(host: Host, log: string): Promise<Avahi> {
  const own = ['unshare', '--mount', '--propagation', 'private', 'sh', '-c', START_SCRIPT]
  const program: Program = startProgram([...host.enter, ...own], { log })
  const enter = ['nsenter', `--mount=/proc/${program.pid}/ns/mnt`, `--net=/proc/${program.pid}/ns/net`]
  const run = (...command: readonly string[]): string | undefined => {
    const done = spawnSync(enter[0]!, [...enter.slice(1), ...command], { encoding: 'utf8' })
    return done.status === 0 ? done.stdout : undefined
  }
  await until('avahi responds', READY_TIMEOUT_MS, () => run('avahi-browse', '--all', '--terminate'))
  return {
    enter,
    browse: (type) =>
      (run('avahi-browse', '--parsable', '--resolve', '--terminate', type) ?? '')
        .split('\n')
        .filter((line) => line.startsWith('='))
        .map((line) => line.split(';').slice(1)),
    stop: () => program.stop(),
  }
}
