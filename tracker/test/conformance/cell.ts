// One cell of the conformance table: a protocol at one shard, with a torrent of its own. Its clients check
// that each response has the form that the protocol prescribes for the expected outcome.

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import { Code } from '@connectrpc/connect'
import { withTimeout } from '@skep/testing/harness/wait.ts'
import type { OutcomeName } from '../../announce/outcomes.ts'
import { type Deployment, randomId, WAIT_MS } from './deployment.ts'
import {
  type Announce,
  type Connection,
  type Failure,
  type Identity,
  PROTOCOLS,
  type Protocol,
  type Success,
} from './protocols.ts'

/** How long a client listens for a response that must not come. A later one fails the cell at its end. */
const SILENCE_MS = 200

/** Each failure's message, HTTP status and RPC code, and whether a UDP client gets it. */
const FAILURES: { readonly [name in OutcomeName]?: readonly [RegExp, number, Code, 'error' | 'silence'] } = {
  denied_network: [/^your network is denied here$/, 200, Code.PermissionDenied, 'silence'],
  denied_address: [/is (not a valid peer|a private IP) address/, 200, Code.PermissionDenied, 'error'],
  denied_torrent: [/^unregistered torrent$/, 200, Code.PermissionDenied, 'error'],
  unauthorized: [/passkey|^your client is not allowed/, 200, Code.Unauthenticated, 'error'],
  rate_limited: [/^too many announces/, 503, Code.Unavailable, 'silence'],
  cannot_store: [/^tracker cannot store this now/, 503, Code.Unavailable, 'error'],
  expired: [/did not read this request in time/, 503, Code.Unavailable, 'silence'],
  shard_unavailable: [/shard of this torrent is unavailable/, 503, Code.Unavailable, 'silence'],
  commit_unknown: [/could not store this in time/, 503, Code.DeadlineExceeded, 'silence'],
  config_outdated: [/cannot check your access now/, 503, Code.Unavailable, 'silence'],
}

export type ProtocolName = keyof typeof PROTOCOLS

export class Cell {
  readonly deployment: Deployment
  readonly name: ProtocolName
  readonly protocol: Protocol
  readonly isForwarded: boolean
  readonly infoHash: Announce['infoHash']
  /** The reasons for the deliberate differences that the rule has checked in this cell. */
  readonly differences = new Set<string>()
  readonly unexpectedResponses: unknown[] = []
  private readonly clients: Client[] = []

  constructor(
    deployment: Deployment,
    name: ProtocolName,
    isForwarded: boolean,
    infoHash: Announce['infoHash'],
  ) {
    this.deployment = deployment
    this.name = name
    this.protocol = PROTOCOLS[name]
    this.isForwarded = isForwarded
    this.infoHash = infoHash
  }

  get isUdp(): boolean {
    return this.name === 'UDP' || this.name === 'multicast'
  }

  /** Returns `condition`. If it is true, the table shows `reason` for this cell. */
  differs(condition: boolean, reason: string): boolean {
    if (condition) this.differences.add(reason)
    return condition
  }

  /** Connects a new leecher. The nth client of a cell has port n, and a loopback address of its own. */
  async connect(options: Partial<Identity & Announce> = {}): Promise<Client> {
    const { infoHash, protocol, deployment } = this
    const port = this.clients.length + 1
    const {
      address = `127.${1 + (infoHash[0]! % 250)}.${infoHash[1]}.${port}`,
      passkey = '',
      form = protocol.forms[0]!,
      ...fields
    } = options
    const replica = this.isForwarded ? deployment.forwarder : deployment.owner
    const connection = await withTimeout(
      'connect',
      WAIT_MS,
      protocol.open(replica, { address, passkey, form }),
    )
    const defaults = { infoHash, peerId: randomId(), port, event: '', left: 1, uploaded: 0, key: 0 } as const
    this.clients.push(new Client(this, connection, { ...defaults, ...fields }))
    return this.clients.at(-1)!
  }

  /** Connects a new client, which joins the swarm. */
  async join(options: Partial<Identity & Announce> = {}): Promise<Client> {
    const client = await this.connect(options)
    await client.succeeds('committed', { event: 'started' })
    return client
  }

  async assertPeerCount(count: number): Promise<void> {
    assert.equal(await this.deployment.peerCount(this.infoHash), count, 'stored peers')
  }

  /** Records that the metrics must count one more announce with this outcome. */
  count(outcome: OutcomeName): void {
    const { expectedCounts } = this.deployment
    const labels = `${this.protocol.label} ${outcome}`
    expectedCounts.set(labels, (expectedCounts.get(labels) ?? 0) + 1)
  }

  /** Checks a failure response, which is undefined if there was none. */
  assertFailure(outcome: OutcomeName, response: object | undefined, reason?: RegExp): void {
    const [message, status, code, overUdp] = FAILURES[outcome]!
    if (this.isUdp && overUdp === 'silence') return void assert.equal(response, undefined)
    const failure = response as Partial<Failure> | undefined
    for (const pattern of [message, reason ?? message])
      assert.match(failure?.failure ?? 'no failure', pattern)
    const { label } = this.protocol
    assert.equal(failure?.code, label === 'http' ? status : label === 'rpc' ? code : undefined)
  }

  close(): void {
    for (const { connection } of this.clients) connection.close()
  }
}

export class Client {
  private readonly cell: Cell
  readonly connection: Connection
  readonly fields: Announce

  constructor(cell: Cell, connection: Connection, fields: Announce) {
    this.cell = cell
    this.connection = connection
    this.fields = fields
  }

  /** Announces, and returns the response or undefined after `timeoutMs`. The caller counts the outcome. */
  async announce(fields: Partial<Announce>, timeoutMs = WAIT_MS): Promise<Success | Failure | undefined> {
    const response = this.connection.announce({ ...this.fields, ...fields })
    const result = await Promise.race([response, sleep(timeoutMs, undefined, { ref: false })])
    if (result === undefined) void response.then((late) => this.cell.unexpectedResponses.push(late))
    return result
  }

  async succeeds(outcome: 'served' | 'committed', fields: Partial<Announce> = {}): Promise<Success> {
    this.cell.count(outcome)
    const response = await this.announce(fields)
    assert.ok(response !== undefined && !('failure' in response), `${outcome}: ${inspect(response)}`)
    return response
  }

  /** Sends `started`, unless `fields` has another event. */
  async fails(outcome: OutcomeName, fields: Partial<Announce> = {}, reason?: RegExp): Promise<void> {
    const { cell } = this
    cell.count(outcome)
    const isSilent = cell.isUdp && FAILURES[outcome]![3] === 'silence'
    const response = await this.announce({ event: 'started', ...fields }, isSilent ? SILENCE_MS : WAIT_MS)
    cell.assertFailure(outcome, response, reason)
  }

  /** Checks that an announce gets no response and is not counted. */
  async isIgnored(): Promise<void> {
    assert.equal(await this.announce({ event: 'started' }, SILENCE_MS), undefined)
  }

  scrape() {
    return withTimeout('scrape', WAIT_MS, this.connection.scrape(this.fields.infoHash))
  }
}

/** Changes the deployment once for all cells of a rule, while none of them runs. */
export type Action = (deployment: Deployment, cells: readonly Cell[]) => Promise<unknown>

export type Rule = {
  readonly name: string
  /** Fields of ChangeSettingsRequest that differ from the defaults. */
  readonly settings?: object
  /** Returns the reason why the rule has no meaning for a cell, or false. */
  readonly notApplicable?: (cell: Cell) => string | false
  readonly needsSmallDisk?: true
  /** Checks one cell. A generator yields to have an action run once every cell has reached it. */
  readonly check: (cell: Cell) => Promise<void> | AsyncGenerator<Action, void>
}
