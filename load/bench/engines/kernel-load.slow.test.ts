// Tests the in-kernel generator against a minimal tracker on an ordinary socket. Its frames must pass the
// kernel's validation, and wrong responses must be detected. The file re-executes itself at both ends of a
// veth pair.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'node:test'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { ANNOUNCE, CONNECT, ERROR } from '@skep/wire/tracker/udp-tracker.ts'
import { buildModel } from '../../generator/model.ts'
import { KernelLoad } from './kernel-load.ts'
import { PORT, runInClientNamespace, type VethPair, vethPairOf } from './veth.ts'

const SELF_COMMAND = [process.execPath, import.meta.filename]
/** The test tracker's responses for a swarm that has one leecher. */
const RESPONSES = {
  right: { action: ANNOUNCE, leechers: 1 },
  miscounted: { action: ANNOUNCE, leechers: 2 },
  error: { action: ERROR, leechers: 1 },
}
const MAX_ROUNDS = 200
const vethPairsWithResponses = (owner: string) =>
  Object.entries(RESPONSES).map(([name, response], i) => ({
    name,
    response,
    veth: vethPairOf(Number(owner), i),
  }))

async function serveFixedResponse(
  { client, server }: VethPair,
  { action, leechers }: typeof RESPONSES.right,
): Promise<void> {
  const socket = createSocket('udp4', (request, { address, port }) => {
    const response = Buffer.alloc(20)
    response.writeInt32BE(request.readInt32BE(8) === CONNECT ? CONNECT : action)
    request.copy(response, 4, 12, 16)
    response.writeInt32BE(leechers, 12)
    if (address === client.address) socket.send(response, port, address)
  })
  await once(socket.bind(PORT, server.address), 'listening')
}

async function runClient(owner: string): Promise<void> {
  const cables = vethPairsWithResponses(owner)
  const server = spawn('ip', [
    'netns',
    'exec',
    cables[0]!.veth.server.namespace,
    ...SELF_COMMAND,
    'server',
    owner,
  ])
  process.on('exit', () => server.kill())
  await once(server.stdout, 'data')
  const model = buildModel({ torrents: 1, peers: 1, skew: 1, seeders: 0, seed: 1 })
  for (const { name, veth } of cables) {
    const load = await KernelLoad.open(veth, model)
    let [verifiedResponseCount, faults] = [0, 0]
    for (let n = 0; n < MAX_ROUNDS && verifiedResponseCount + faults === 0; n++)
      ({ verifiedResponseCount, faults } = await load.measureSaturated(1, 20, []))
    assert.deepEqual([verifiedResponseCount > 0, faults > 0], [name !== 'error', name !== 'right'], name)
  }
  process.exit(0)
}

const [role, owner = ''] = process.argv.slice(2)
if (role === 'client') await runClient(owner)
else if (role === 'server') {
  for (const { veth, response } of vethPairsWithResponses(owner)) await serveFixedResponse(veth, response)
  process.stdout.write('ready')
} else {
  const skip =
    !(process.getuid?.() === 0 && hasProgram('ip') && hasProgram('ethtool')) &&
    'ethtool: needs root, ip and ethtool'
  test('accepts correct responses to kernel-generated frames, and flags wrong counts and errors', {
    skip,
  }, () => {
    assert.equal(
      runInClientNamespace(Object.keys(RESPONSES).length, [...SELF_COMMAND, 'client', String(process.pid)]),
      0,
    )
  })
}
