// Faults of the network between the browser and a server on loopback. The caller must be in its own network
// namespace (see `enterSuite`). Each function returns another one that ends the fault.

import { execFileSync } from 'node:child_process'

/** Drops the packets to a TCP port (`dport`), those from it (`sport`), or both. */
export function dropPackets(port: number, directions = ['dport', 'sport']): () => void {
  const table = `inet drop${port}`
  const script = [
    `add table ${table}`,
    `add chain ${table} input { type filter hook input priority 0; }`,
    ...directions.map((direction) => `add rule ${table} input tcp ${direction} ${port} drop`),
  ]
  execFileSync('nft', [script.join('; ')])
  return () => void execFileSync('nft', [`delete table ${table}`])
}

/** Limits all traffic to a rate such as `500kbit`, with a queue of half a second. */
export function limitRate(rate: string): () => void {
  execFileSync('tc', `qdisc replace dev lo root tbf rate ${rate} burst 4kb latency 500ms`.split(' '))
  return () => void execFileSync('tc', 'qdisc del dev lo root'.split(' '))
}
