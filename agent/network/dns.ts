// A DNS stub resolver (RFC 1035) for `--bind-interface`, because the system resolver's sockets cannot be
// bound to an interface. It reads /etc/hosts first. It has no search domains, no mDNS and no TCP fallback.

import { randomInt } from 'node:crypto'
import type { Socket } from 'node:dgram'
import { Resolver } from 'node:dns'
import { readFile } from 'node:fs/promises'
import { isIP } from 'node:net'
import { parseEndpoint } from '@skep/cli/options/values.ts'
import { decodeDns, encodeDns } from '@skep/wire/net/dns.ts'

const DNS_PORT = 53
const QUERY_TIMEOUT_MS = 2000
/** The RD bit in byte 2 of the header, and the response code in byte 3. */
const [RECURSION_DESIRED_BIT, RESPONSE_CODE_MASK] = [0x01, 0x0f]
const [NO_ERROR, NAME_ERROR] = [0, 3]

/** Returns the current servers of /etc/resolv.conf, each as `ADDRESS` or `ADDRESS:PORT`. */
export const systemDnsServers = (): readonly string[] => new Resolver().getServers()

/**
 * Resolves a host name to at least one address, or rejects. Each server is tried twice. If `servers` is
 * empty, the system's servers are used.
 */
export async function lookUpOverUdp(
  host: string,
  servers: readonly string[],
  bindUdpFor: (server: string) => Socket,
): Promise<readonly string[]> {
  const name = host.toLowerCase().replace(/\.$/, '')
  const listed = (await readFile('/etc/hosts', 'utf8').catch(() => '')).split('\n').flatMap((line) => {
    const [address = '', ...names] = line.replace(/#.*/, '').trim().toLowerCase().split(/\s+/)
    return isIP(address) !== 0 && names.includes(name) ? [address] : []
  })
  if (listed.length > 0) return listed
  const candidates = servers.length > 0 ? servers : systemDnsServers()
  for (const server of [...candidates, ...candidates]) {
    const results = await Promise.all(
      ['A', 'AAAA'].map((type) => query(name, type, server, bindUdpFor).catch(() => null)),
    )
    const addresses = results.flatMap((result) => result ?? [])
    if (addresses.length > 0) return addresses
    if (!results.includes(null)) break
  }
  throw new Error(`${host} cannot be resolved`)
}

/** Sends one query from a new random port. Resolves to the addresses, or to null if the server failed. */
async function query(
  name: string,
  type: string,
  server: string,
  bindUdpFor: (server: string) => Socket,
): Promise<readonly string[] | null> {
  const { host, port } = parseEndpoint(server) ?? { host: server, port: DNS_PORT }
  const id = randomInt(2 ** 16)
  const empty = { response: false, truncated: false, answers: [], authorities: [], additionals: [] }
  const request = encodeDns({ ...empty, id, questions: [{ name, type, unicast: false }] })
  request[2]! |= RECURSION_DESIRED_BIT
  const socket = bindUdpFor(host)
  const { promise, resolve } = Promise.withResolvers<readonly string[] | null>()
  const timer = setTimeout(resolve, QUERY_TIMEOUT_MS, null)
  socket.on('error', () => resolve(null))
  socket.on('message', (bytes) => {
    const responseCode = (bytes[3] ?? 0) & RESPONSE_CODE_MASK
    // Clear the response code, because the decoder follows mDNS and ignores messages that have one.
    bytes[3]! &= ~RESPONSE_CODE_MASK
    const message = decodeDns(bytes)
    if (message?.id !== id || !message.response) return
    if (responseCode !== NO_ERROR && responseCode !== NAME_ERROR) resolve(null)
    else resolve(message.answers.flatMap((record) => ('address' in record ? [record.address] : [])))
  })
  // A connected socket receives only from the server.
  socket.once('connect', () => socket.send(request)).connect(port, host)
  return await promise.finally(() => {
    clearTimeout(timer)
    socket.close()
  })
}
