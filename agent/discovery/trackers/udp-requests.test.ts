// Tests UDP tracker requests and retransmissions under packet loss, with data-driven and randomized cases.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Case, integerOption, runCases } from '@skep/testing/datadriven.ts'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { decodeRequest } from '@skep/wire/tracker/fixtures/udp-tracker.ts'
import { encodeUdpResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { TrackerHosts } from './hosts.ts'
import { type Endpoint, type RequestOutcome, UdpRequestStateMachine } from './udp-requests.ts'

type SimulatedTracker = {
  /** Number of upcoming datagrams to drop. */
  datagramsToDrop: number
  rttMs: number
  /** The only connection ID that the server issues and accepts. */
  connectionId: bigint
  /** If not empty, the server responds to requests with this error. */
  errorMessage: string
  isUnreachable: boolean
}

class UdpSimulation {
  readonly clock = new VirtualClock()
  readonly logLines: string[] = []
  readonly serversByAddress = new Map<string, SimulatedTracker>()
  readonly hosts = new TrackerHosts()
  readonly requestStateMachine: UdpRequestStateMachine
  private latestTimerId = 0
  private requestCount = 0

  constructor(random = new Random(1)) {
    this.requestStateMachine = new UdpRequestStateMachine(
      (to, bytes) => this.onDatagramSent(to, bytes),
      () => random.nextUint32(),
      this.hosts,
    )
  }

  log(text: string): void {
    this.logLines.push(`${(this.clock.now() / 1000).toFixed(2).padStart(7)}  ${text}`)
  }

  getOrCreateServer(address: string): SimulatedTracker {
    const known = this.serversByAddress.get(address)
    if (known !== undefined) return known
    const created: SimulatedTracker = {
      datagramsToDrop: 0,
      rttMs: 50,
      connectionId: 7n,
      errorMessage: '',
      isUnreachable: false,
    }
    this.serversByAddress.set(address, created)
    return created
  }

  sendScrapeRequest(
    addresses: readonly string[],
    done: (outcome: RequestOutcome) => void = () => {},
  ): () => void {
    const name = `#${++this.requestCount}`
    const cancel = this.requestStateMachine.request(this.clock.now(), {
      endpoints: addresses.map((address) => ({ address, port: 6969 })),
      buildRequest: (connectionId, transactionId) => ({
        kind: 'scrape',
        connectionId,
        transactionId,
        infoHashes: [new Uint8Array(20)],
      }),
      onOutcome: (outcome) => {
        const from = 'from' in outcome ? ` by ${outcome.from.address}` : ''
        this.log(`${name} ${outcome.kind}${from}${outcome.kind === 'error' ? `: ${outcome.message}` : ''}`)
        done(outcome)
      },
    })
    this.tick()
    return cancel
  }

  /** Delivers a datagram from the given tracker endpoint to the client under test. */
  deliverToClient(bytes: Uint8Array, from: Endpoint): void {
    this.requestStateMachine.receive(this.clock.now(), from, bytes)
    this.tick()
  }

  private onDatagramSent(to: Endpoint, bytes: Uint8Array): void {
    const server = this.getOrCreateServer(to.address)
    const request = decodeRequest(bytes)
    if (request.kind === 'refused') throw new Error(request.reason)
    const { kind, transactionId } = request
    this.log(`${kind === 'connect' ? 'connect' : `request with ID ${request.connectionId}`} to ${to.address}`)
    if (server.isUnreachable) {
      this.clock.after(0, () => {
        this.requestStateMachine.onUnreachable(this.clock.now(), to)
        this.tick()
      })
      return
    }
    if (server.datagramsToDrop > 0) server.datagramsToDrop--
    else if (kind === 'connect' || request.connectionId === server.connectionId) {
      const counts = [{ seeders: 1, completed: 2, leechers: 3 }]
      const response =
        kind === 'connect'
          ? encodeUdpResponse({ kind, transactionId, connectionId: server.connectionId }, 4)
          : server.errorMessage !== ''
            ? encodeUdpResponse({ kind: 'error', transactionId, message: server.errorMessage }, 4)
            : encodeUdpResponse({ kind: 'scrape', transactionId, counts }, 4)
      this.clock.after(server.rttMs, () => this.deliverToClient(response, to))
    }
  }

  private tick(): void {
    const generation = ++this.latestTimerId
    const next = this.requestStateMachine.runTimersAndGetNextDueMs(this.clock.now())
    if (next < Number.POSITIVE_INFINITY)
      this.clock.after(next - this.clock.now(), () => generation === this.latestTimerId && this.tick())
  }

  advanceClock(ms: number): void {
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
      server.datagramsToDrop = integerOption(c, 'lost', c.args.includes('silent') ? 1e9 : 0)
      server.rttMs = integerOption(c, 'round', server.rttMs)
      server.connectionId = BigInt(integerOption(c, 'id', Number(server.connectionId)))
      server.errorMessage = c.options.get('error') ?? ''
      server.isUnreachable = c.args.includes('unreachable')
    },
    request: (c) => void world.sendScrapeRequest(c.args),
    'same-tracker': (c) => world.log(String(world.hosts.isSameTracker(c.args[0]!, c.args[1]!))),
    advance: (c) => world.advanceClock(Number(c.args[0]) * 1000),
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
      datagramsToDrop: random.chance(0.3) ? random.below(20) : 0,
      rttMs: random.pick([1, 50, 400, 9000]),
      connectionId: BigInt(random.below(3)),
      errorMessage: random.chance(0.1) ? 'no' : '',
      isUnreachable: random.chance(0.1),
    } satisfies SimulatedTracker)
    const index = requestCount++
    const cancel = world.sendScrapeRequest(
      random.shuffle([...addresses]).slice(0, random.between(1, 4)),
      () => {
        completions[index] = (completions[index] ?? 0) + 1
      },
    )
    if (random.chance(0.1) && completions[index] === undefined) {
      cancel()
      completions[index] = 1
    }
    world.deliverToClient(random.bytes(random.below(40)), { address: random.pick(addresses), port: 6969 })
    world.advanceClock(random.exponential(random.pick([10, 10_000])))
  }
  world.advanceClock(46_000)
  assert.deepEqual(completions, new Array(requestCount).fill(1), `seed ${seed}: each request ends once`)
  assert.equal(
    world.requestStateMachine.runTimersAndGetNextDueMs(world.clock.now()),
    Number.POSITIVE_INFINITY,
    `seed ${seed}: no request is still pending`,
  )
}

test('every request completes exactly once within 45 s despite packet loss and garbage responses', () => {
  for (let seed = 1; seed <= 60; seed++) runRandomTraffic(seed)
})
