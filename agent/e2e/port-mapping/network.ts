// The network of the port mapping suite: this process is on a LAN, and a router connects it to one host that
// stands for the Internet.

import { execFileSync } from 'node:child_process'
import { runIpCommand } from '@skep/testing/harness/network.ts'
import { runProgram, spawnProgram } from '@skep/testing/harness/processes.ts'

export const LAN_ADDRESS = '192.168.7.2'
export const EXTERNAL_ADDRESS = '11.0.0.2'
export const INTERNET_ADDRESS = '11.0.0.1'

/** Command prefixes for the namespaces of the router and of the Internet host. */
export type HomeNetwork = { readonly router: readonly string[]; readonly internet: readonly string[] }

/** Builds the network. The caller must be in its own network and PID namespaces. */
export async function buildHomeNetwork(): Promise<HomeNetwork> {
  const [routerPid, internetPid] = [await createNamespace(), await createNamespace()]
  const enter = (pid: number): string[] => ['nsenter', `--net=/proc/${pid}/ns/net`]
  const configure = (pid: number, ...commands: string[]): void => {
    const input = `link set lo up\n${commands.join('\n')}\n`
    execFileSync('nsenter', [...enter(pid).slice(1), 'ip', '-batch', '-'], { input })
  }
  // The router's address does not end in .1, so that the agent has to read the routing table.
  const routerAddress = '192.168.7.254'
  runIpCommand('link', 'add', 'eth0', 'type', 'veth', 'peer', 'name', 'lan', 'netns', String(routerPid))
  configure(
    routerPid,
    `link add wan type veth peer name eth0 netns ${internetPid}`,
    `addr add ${routerAddress}/24 dev lan`,
    'link set lan up',
    `addr add ${EXTERNAL_ADDRESS}/24 dev wan`,
    'link set wan up',
  )
  configure(internetPid, `addr add ${INTERNET_ADDRESS}/24 dev eth0`, 'link set eth0 up')
  configure(
    process.pid,
    `addr add ${LAN_ADDRESS}/24 dev eth0`,
    'link set eth0 up',
    `route add default via ${routerAddress}`,
  )
  return { router: enter(routerPid), internet: enter(internetPid) }
}

async function createNamespace(): Promise<number> {
  const holder = spawnProgram(['unshare', '--net', 'sh', '-c', 'echo ready; exec sleep 3600'])
  await holder.nextLine()
  return holder.child.pid!
}

/** Returns the router's forwarding rules, each as `dnat ip to ADDRESS:PORT`. */
export async function listForwardingRules({ router }: HomeNetwork): Promise<string[]> {
  const { code, out, err } = await runProgram([...router, 'nft', 'list', 'ruleset'])
  if (code !== 0) throw new Error(err)
  return out.match(/dnat .*/g) ?? []
}

/**
 * Each UDP probe has its own source port. The router's connection tracking would send a probe with the ports
 * of an earlier one to the target of that probe's mapping, even if the mapping is deleted.
 */
let lastProbePort = 2000

/** Connects to a TCP port of the router from the Internet, and sends a DHT ping to a UDP port. */
export async function probeFromInternet(
  { internet }: HomeNetwork,
  tcpPort: number,
  udpPort: number,
): Promise<void> {
  const ping = 'd1:ad2:id20:abcdefghij0123456789e1:q4:ping1:t2:aa1:y1:qe'
  const script = `net.connect(${tcpPort}, '${EXTERNAL_ADDRESS}', () => dgram
    .createSocket('udp4', (response) => process.stdout.write(response.subarray(0, 1), () => process.exit()))
    .bind(${++lastProbePort})
    .send('${ping}', ${udpPort}, '${EXTERNAL_ADDRESS}'))`
  const { out, err } = await runProgram([...internet, process.execPath, '-e', script], { timeoutMs: 20_000 })
  if (out !== 'd') throw new Error(`cannot reach TCP port ${tcpPort} and UDP port ${udpPort}: ${err}`)
}

/** Connects as a peer from the Internet, and returns the agent's messages up to its extended handshake. */
export async function handshakeFromInternet(
  { internet }: HomeNetwork,
  port: number,
  infoHash: string,
): Promise<string> {
  const escaped = `0000000000100000${infoHash}${'01'.repeat(20)}`.replace(/../g, '\\x$&')
  const script = `exec 3<>/dev/tcp/${EXTERNAL_ADDRESS}/${port}; printf '\\x13BitTorrent protocol${escaped}' >&3; exec cat <&3`
  const peer = spawnProgram([...internet, 'bash', '-ec', script])
  const text = await peer.waitFor('the extended handshake', () =>
    /4:reqq/.test(peer.text()) ? peer.text() : undefined,
  )
  peer.child.kill()
  return text
}
