// Tests UDP tracker requests and retransmissions under packet loss, with data-driven and randomized cases.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Case, integerOption, runCases } from '@skep/testing/datadriven.ts'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { decodeRequest, encodeUdpResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { TrackerHosts } from './hosts.ts'
import { type Endpoint, type RequestOutcome, UdpRequests } from './udp-requests.ts'

type Server = {
  /** Number of upcoming datagrams to drop. */
  lost: number
  rttMs: number
  /** The only connection ID that the server issues and accepts. */
  id: bigint
  /** If not empty, the server responds to requests with this error. */
  error: string
  unreachable: boolean
}

class UdpSimulation {
  readonly clock = new VirtualClock()
  readonly logLines: string[] = []
  readonly servers = new Map<string, Server>()
  readonly hosts = new TrackerHosts()
  readonly requests: UdpRequests
  private generation = 0
  private requestCount = 0

  constructor(random = new Random(1)) {
    this.requests = new UdpRequests(
      (to, bytes) => this.onDatagramSent(to, bytes),
      () => random.nextUint32(),
      this.hosts,
    )
  }

  log(text: string): void {
    this.logLines.push(`${(this.clock.now() / 1000).toFixed(2).padStart(7)}  ${text}`)
  }

  getOrCreateServer(address: string): Server {
    const known = this.servers.get(address)
    if (known !== undefined) return known
    const created: Server = { lost: 0, rttMs: 50, id: 7n, error: '', unreachable: false }
    this.servers.set(address, created)
    return created
  }

  send(addresses: readonly string[], done: (outcome: RequestOutcome) => void = () => {}): () => void {
    const name = `#${++this.requestCount}`
    const cancel = this.requests.request(this.clock.now(), {
      endpoints: addresses.map((address) => ({ address, port: 6969 })),
      buildRequest: (connectionId, transactionId) => ({
        kind: 'scrape',
        connectionId,
        transactionId,
        infoHashes: [new Uint8Array(20)],
      }),
      done: (outcome) => {
        const from = 'from' in outcome ? ` by ${outcome.from.address}` : ''
        this.log(`${name} ${outcome.kind}${from}${outcome.kind === 'error' ? `: ${outcome.message}` : ''}`)
        done(outcome)
      },
    })
    this.tick()
    return cancel
  }

  /** Delivers a datagram from the given endpoint. */
  deliver(bytes: Uint8Array, from: Endpoint): void {
    this.requests.receive(this.clock.now(), from, bytes)
    this.tick()
  }

  private onDatagramSent(to: Endpoint, bytes: Uint8Array): void {
    const server = this.getOrCreateServer(to.address)
    const request = decodeRequest(bytes)
    if (request.kind === 'refused') throw new Error(request.reason)
    const { kind, transactionId } = request
    this.log(`${kind === 'connect' ? 'connect' : `request with ID ${request.connectionId}`} to ${to.address}`)
    if (server.unreachable) {
      this.clock.after(0, () => {
        this.requests.onUnreachable(this.clock.now(), to)
        this.tick()
      })
      return
    }
    if (server.lost > 0) server.lost--
    else if (kind === 'connect' || request.connectionId === server.id) {
      const counts = [{ seeders: 1, completed: 2, leechers: 3 }]
      const response =
        kind === 'connect'
          ? encodeUdpResponse({ kind, transactionId, connectionId: server.id }, 4)
          : server.error !== ''
            ? encodeUdpResponse({ kind: 'error', transactionId, message: server.error }, 4)
            : encodeUdpResponse({ kind: 'scrape', transactionId, counts }, 4)
      this.clock.after(server.rttMs, () => this.deliver(response, to))
    }
  }

  private tick(): void {
    const generation = ++this.generation
    const next = this.requests.tick(this.clock.now())
    if (next < Number.POSITIVE_INFINITY)
      this.clock.after(next - this.clock.now(), () => generation === this.generation && this.tick())
  }

  advance(ms: number): void {
    const end = this.clock.now() + ms
    this.clock.after(ms, () => {})
    while (this.clock.nextDueMs() <= end) this.clock.runNextEvent()
  }
}

test('sends requests, retransmits them and fails over to other replicas', async () => {
  let world = new UdpSimulation()
  const commands: Record<string, (c: Case) => void> = {
    world() {
      world = new UdpSimulation()
    },
    server(c) {
      const server = world.getOrCreateServer(c.args[0]!)
      server.lost = integerOption(c, 'lost', c.args.includes('silent') ? 1e9 : 0)
      server.rttMs = integerOption(c, 'round', server.rttMs)
      server.id = BigInt(integerOption(c, 'id', Number(server.id)))
      server.error = c.options.get('error') ?? ''
      server.unreachable = c.args.includes('unreachable')
    },
    request: (c) => void world.send(c.args),
    'same-tracker': (c) => world.log(String(world.hosts.isSameTracker(c.args[0]!, c.args[1]!))),
    advance: (c) => world.advance(Number(c.args[0]) * 1000),
  }
  await runCases(new URL('testdata/udp-requests.txt', import.meta.url), (c) => {
    commands[c.command]!(c)
    return world.logLines.splice(0).join('\n')
  })
})

/** Sends random requests to unreliable servers, mixed with garbage responses. */
function runRandomTraffic(seed: number): void {
  const random = new Random(seed)
  const world = new UdpSimulation(random.fork())
  const addresses = ['1.0.0.1', '1.0.0.2', '1.0.0.3', '1.0.0.4']
  const completions: number[] = []
  let requestCount = 0
  for (let i = 0; i < 100; i++) {
    const server = world.getOrCreateServer(random.pick(addresses))
    Object.assign(server, {
      lost: random.chance(0.3) ? random.below(20) : 0,
      rttMs: random.pick([1, 50, 400, 9000]),
      id: BigInt(random.below(3)),
      error: random.chance(0.1) ? 'no' : '',
      unreachable: random.chance(0.1),
    })
    const index = requestCount++
    const cancel = world.send(random.shuffle([...addresses]).slice(0, random.between(1, 4)), () => {
      completions[index] = (completions[index] ?? 0) + 1
    })
    if (random.chance(0.1) && completions[index] === undefined) {
      cancel()
      completions[index] = 1
    }
    world.deliver(random.bytes(random.below(40)), { address: random.pick(addresses), port: 6969 })
    world.advance(random.exponential(random.pick([10, 10_000])))
  }
  world.advance(46_000)
  assert.deepEqual(completions, new Array(requestCount).fill(1), `seed ${seed}: each request ends once`)
  assert.equal(
    world.requests.tick(world.clock.now()),
    Number.POSITIVE_INFINITY,
    `seed ${seed}: no request is still pending`,
  )
}

test('every request completes exactly once within 45 s despite packet loss and garbage responses', () => {
  for (let seed = 1; seed <= 60; seed++) runRandomTraffic(seed)
})
