// Test fixture: two network namespaces joined by a veth pair. The calling thread is in the client's
// namespace, and in the server's during `inServerNamespace`. Requires Linux and root.

import { spawnSync } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import type { TestAddresses } from '../socket/socket.case.ts'

const CLONE_NEWNET = 0x40000000
const SYS_SETNS = process.arch === 'x64' ? 308 : 268

/** Name of the server's veth interface. */
export const SERVER_INTERFACE = 'vb'

export const TEST_ADDRESSES: TestAddresses = {
  server: '10.99.0.100',
  client: '10.99.0.1',
  secondClient: '10.99.0.9',
  secondClientNetwork: '10.99.0.8/30',
  serverIpv6: 'fd99::100',
  clientIpv6: 'fd99::1',
  extraServerAddresses: ['10.99.0.101', '10.99.0.102'],
}

const runCommand = (line: string): void => {
  const [program, ...args] = line.split(' ') as [string, ...string[]]
  const { status, stderr, error } = spawnSync(program, args, { encoding: 'utf8' })
  if (status !== 0) throw new Error(`${line}: ${error?.message ?? stderr.trim()}`)
}

/** Creates the namespaces. If that is impossible, the result has only a `skipReason`. */
export async function createNetworkNamespaces() {
  if (process.platform !== 'linux' || process.getuid?.() !== 0)
    return { skipReason: 'root: network namespaces need Linux and root' }
  const { syscall4 } = await import('../../../native/libc.ts')
  const names = ['a', 'b'].map((end) => `skep-${process.pid}-${end}`) as [string, string]
  const [a, b] = names
  const close = (): void => {
    for (const name of names) spawnSync('ip', ['netns', 'del', name])
  }
  try {
    for (const name of names) runCommand(`ip netns add ${name}`)
    runCommand(`ip -n ${a} link add va type veth peer name ${SERVER_INTERFACE} netns ${b}`)
    for (const address of [TEST_ADDRESSES.client, TEST_ADDRESSES.secondClient])
      runCommand(`ip -n ${a} addr add ${address}/24 dev va`)
    for (const address of [TEST_ADDRESSES.server, ...TEST_ADDRESSES.extraServerAddresses])
      runCommand(`ip -n ${b} addr add ${address}/24 dev ${SERVER_INTERFACE}`)
    runCommand(`ip -n ${a} addr add ${TEST_ADDRESSES.clientIpv6}/64 dev va nodad`)
    runCommand(`ip -n ${b} addr add ${TEST_ADDRESSES.serverIpv6}/64 dev ${SERVER_INTERFACE} nodad`)
    for (const [name, device] of [
      [a, 'va'],
      [b, SERVER_INTERFACE],
    ])
      for (const up of ['lo', device]) runCommand(`ip -n ${name} link set ${up} up`)
  } catch (error) {
    close()
    return { skipReason: `namespaces: ${(error as Error).message}` }
  }
  const enter = (name: string): void => {
    const fd = openSync(`/run/netns/${name}`, 'r')
    if (Number(syscall4(SYS_SETNS, fd, CLONE_NEWNET, 0)) !== 0) throw new Error(`setns to ${name} failed`)
    closeSync(fd)
  }
  enter(a)
  /** Runs `call` in the server's namespace, to which the sockets and threads that it creates belong. */
  const inServerNamespace = async <T>(call: () => Promise<T>): Promise<T> => {
    enter(b)
    try {
      return await call()
    } finally {
      enter(a)
    }
  }
  // Wait until the kernel reports the link as up.
  await inServerNamespace(async () => {
    while (networkInterfaces()[SERVER_INTERFACE] === undefined) await new Promise(setImmediate)
  })
  return { skipReason: '', inServerNamespace, close, server: b, client: a }
}
