// The failure matrix: every tracker failure against every real client. Each cell has its own torrent, and all
// cells run concurrently. The test injects the failure, reads the client's retry schedule from its API and
// compares it with expectations.ts. It then ends the failure and requires the client to announce again. If
// the retry is scheduled far ahead, the test forces a re-announce instead of waiting.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { aria2 } from '@skep/testing/harness/clients/aria2.ts'
import type { AnnounceStatus, ClientDriver, ClientInstance } from '@skep/testing/harness/clients/driver.ts'
import { libtorrent } from '@skep/testing/harness/clients/libtorrent.ts'
import { qbittorrent } from '@skep/testing/harness/clients/qbittorrent.ts'
import { rtorrent } from '@skep/testing/harness/clients/rtorrent.ts'
import { transmission } from '@skep/testing/harness/clients/transmission.ts'
import type { Host } from '@skep/testing/harness/network.ts'
import { logTail, type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { assertNoFaults } from '@skep/testing/harness/scenarios.ts'
import { print } from '@skep/testing/harness/suite.ts'
import { makeContent, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { scrape } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import {
  type ClientName,
  EXPECTED_REACTIONS,
  FAILURES,
  type Failure,
  type Symptom,
  type Transport,
} from './expectations.ts'
import { FaultyTracker, hostCountFor } from './failures.ts'
import type { Part } from './part.ts'

const CLIENTS: readonly ClientDriver[] = [libtorrent, qbittorrent, transmission, rtorrent, aria2]
const CONTENT_BYTES = 64 << 10
const UDP_PORT = 6969
const HTTP_PORT = 8168
const PEER_PORT = 7001
const API_PORT = 9091
const POLL_MS = 400
/** Minimum duration of a failure. aria2 does not report its announces, but has made one by then. */
const MIN_FAILURE_MS = 8000
/**
 * Time allowed for a client to report its first announce. Transmission takes a minute to report a timeout.
 */
const STATUS_TIMEOUT_MS = 100_000
/**
 * Time allowed for a client to announce again. aria2 retries after two minutes, and Transmission refuses a
 * manual announce for as long after a success.
 */
const REANNOUNCE_TIMEOUT_MS = 170_000
/** A retry scheduled later than this is forced instead of awaited. */
const MAX_AWAITED_RETRY_SECONDS = 60
/** Delay between forced re-announces. */
const FORCED_REANNOUNCE_DELAY_MS = 5000
/** Accepted range for a retry "at the interval": 30 minutes, with interval scaling and jitter. */
const ANNOUNCE_INTERVAL_RANGE_SECONDS = [1500, 3700] as const

type MatrixCell = {
  readonly failure: Failure
  readonly transport: Transport
  readonly symptom: Symptom
  readonly client: ClientDriver
  readonly hash: string
  readonly infoHash: Uint8Array
  readonly torrent: string
}

export const MATRIX_HOST_COUNT = FAILURES.reduce(
  (total, { name }) => total + hostCountFor(name),
  CLIENTS.length,
)

/** Declares one test per failure, and prints a table of their results. */
export function testFailureMatrix(part: Part): void {
  describe('failure', { concurrency: true }, () => {
    const clients = CLIENTS.filter(({ name }) => part.clients.some((client) => client.name === name))
    const run = new MatrixRun(part, clients)
    const rows: CellResult[][] = []
    before(() => run.begin())
    after(async () => {
      for (const line of formatResultTable(clients, rows.flat())) print(line)
      await run.end()
    })
    for (const [i, failure] of FAILURES.entries())
      test(failure.name, async () => {
        rows[i] = await run.runFailure(failure)
        const wrong = rows[i].filter(({ fault }) => fault !== undefined)
        assertNoFaults(wrong.map(({ cell, fault }) => `${cell.client.name} over ${cell.transport}: ${fault}`))
      })
  })
}

/** A client's announce status. `lateSeconds` is the maximum age of the retry schedule when it was read. */
type ObservedStatus = AnnounceStatus & { readonly lateSeconds: number }
type CellResult = { readonly cell: MatrixCell; readonly summary: string; readonly fault: string | undefined }

class MatrixRun {
  private readonly options: Part
  private readonly clients: readonly ClientDriver[]
  private readonly cells: MatrixCell[] = []
  private readonly faultyTrackers = new Map<Failure, FaultyTracker>()
  private readonly trackerAddresses = new Map<Failure, string>()
  private readonly runningClients = new Map<
    ClientDriver,
    { program: Program; clientInstance: ClientInstance }
  >()
  private startMs = 0
  private clientsStarted: Promise<unknown> = Promise.resolve()

  constructor(options: Part, clients: readonly ClientDriver[]) {
    this.options = options
    this.clients = clients
  }

  /** Puts every tracker into its failure state, then starts the clients. */
  async begin(): Promise<void> {
    const { hosts, folder } = this.options
    mkdirSync(folder)
    let taken = this.clients.length
    const placed = FAILURES.map((failure) => {
      const own = hosts.slice(taken, taken + hostCountFor(failure.name))
      taken += own.length
      return { failure, own }
    })
    for (const { failure, own } of placed)
      for (const [transport, symptom] of Object.entries(failure.symptoms) as [Transport, Symptom][])
        for (const client of this.clients)
          this.cells.push(await this.makeCell(failure, transport, symptom, client, own[0]!.address4))
    for (const { failure, own } of placed) {
      const hashes = this.cells.filter((cell) => cell.failure === failure).map(({ hash }) => hash)
      this.faultyTrackers.set(
        failure,
        new FaultyTracker(failure.name, own, join(folder, failure.name), hashes),
      )
    }
    await Promise.all(
      [...this.faultyTrackers].map(async ([failure, cause]) =>
        this.trackerAddresses.set(failure, await cause.injectFault()),
      ),
    )
    this.startMs = performance.now()
    this.clientsStarted = Promise.all(this.clients.map((client, i) => this.startClient(client, hosts[i]!)))
    // Avoid an unhandled rejection. Code that awaits `clientsStarted` still sees the error.
    this.clientsStarted.catch(() => {})
  }

  private async makeCell(
    failure: Failure,
    transport: Transport,
    symptom: Symptom,
    client: ClientDriver,
    address: string,
  ): Promise<MatrixCell> {
    const number = this.cells.length
    const path = join(this.options.folder, `cell-${number}`)
    const content = await makeContent(path, `cell-${number}`, CONTENT_BYTES, 20_000 + number)
    const torrent = `${path}.torrent`
    const port = transport === 'udp' ? UDP_PORT : HTTP_PORT
    writeTorrent(torrent, content, [`${transport}://${address}:${port}/announce`])
    const hash = Buffer.from(content.infoHash).toString('hex')
    return { failure, transport, symptom, client, hash, infoHash: content.infoHash, torrent }
  }

  private async startClient(client: ClientDriver, host: Host): Promise<void> {
    const home = join(this.options.folder, client.name)
    const content = `${home}-content`
    for (const path of [home, content]) mkdirSync(path)
    const torrents = this.cells.filter((cell) => cell.client === client).map(({ torrent }) => torrent)
    const clientInstance: ClientInstance = {
      host,
      torrents,
      content,
      home,
      port: PEER_PORT,
      apiPort: API_PORT,
    }
    const program = startProgram([...host.enter, ...client.command(clientInstance)], {
      log: `${home}.log`,
      env: { ...process.env, HOME: home, TERM: 'xterm' },
    })
    this.runningClients.set(client, { program, clientInstance })
    // Status polling can start now. Transmission receives its torrents in `begin`.
    await client.begin?.(clientInstance)
  }

  /**
   * Tests all clients against one failure. The failure ends once the clients that report promptly have
   * reported it.
   */
  async runFailure(failure: Failure): Promise<CellResult[]> {
    const cells = this.cells.filter((cell) => cell.failure === failure)
    let over = (): void => {}
    let gone = (_: Error): void => {}
    const ended = new Promise<void>((done, fail) => {
      over = done
      gone = fail
    })
    ended.catch(() => {})
    const statuses = cells.map((cell) => this.pollStatus(cell))
    const prompt = statuses.filter((_, i) => reportsPromptly(cells[i]!))
    const end = async (): Promise<void> => {
      await Promise.all([this.clientsStarted, sleep(MIN_FAILURE_MS), Promise.allSettled(prompt)])
      await this.faultyTrackers.get(failure)!.clearFault()
    }
    end().then(over, gone)
    return Promise.all(cells.map((cell, i) => this.checkCell(cell, statuses[i]!, ended)))
  }

  /**
   * Polls the client for the result of its first announce. Returns undefined if the client has no status API.
   */
  private async pollStatus(cell: MatrixCell): Promise<ObservedStatus | undefined> {
    const { client, hash } = cell
    if (client.announceStatus === undefined) return undefined
    const { clientInstance, program } = this.runningClients.get(client)!
    let last = ''
    let lastRequestMs = this.startMs
    const until = performance.now() + STATUS_TIMEOUT_MS
    while (performance.now() < until) {
      if (program.ended() !== undefined)
        throw new Error(`the client exited: ${program.ended()}\n${logTail(program.log)}`)
      const nowMs = performance.now()
      const said = await client
        .announceStatus(clientInstance, hash)
        .catch((error: Error) => void (last = error.message))
      if (said !== undefined) return { ...said, lateSeconds: (performance.now() - lastRequestMs) / 1000 }
      lastRequestMs = nowMs
      await sleep(POLL_MS)
    }
    throw new Error(`the client reports no first announce attempt (${last})`)
  }

  private async checkCell(
    cell: MatrixCell,
    pendingStatus: Promise<ObservedStatus | undefined>,
    ended: Promise<void>,
  ): Promise<CellResult> {
    try {
      const status = await pendingStatus
      const { first, repeats } = EXPECTED_REACTIONS[cell.symptom][cell.client.name as ClientName]
      // If a retransmission succeeded after the failure ended, the client has no error to report.
      const recovered = repeats !== undefined && status?.failed === false
      const fault = status === undefined || recovered ? undefined : findMismatch(status, cell.symptom, first)
      await ended
      const plan = status?.nextSeconds
      const due = recovered || (plan === undefined ? first !== 'interval' : plan <= MAX_AWAITED_RETRY_SECONDS)
      const soon = due && !(await this.retriedDuringFailure(cell))
      const planned = plan === undefined ? '' : `${plan.toFixed(0)} s, `
      await this.waitForReannounce(cell, soon).catch((error: Error) => {
        throw new Error(`${planned}${error.message}`)
      })
      const tookSeconds = (performance.now() - this.startMs) / 1000
      const at = `${tookSeconds.toFixed(0)} s`
      if (status === undefined && first !== 'interval' && tookSeconds < first * 0.9)
        throw new Error(`the client retried at ${at}; expected ${first} s after the failure`)
      const summary = recovered
        ? `next announce at ${at}`
        : `${planned}${soon ? `retried at ${at}` : 'retried on a forced announce'}`
      return { cell, summary, fault }
    } catch (error) {
      return { cell, summary: 'FAILED', fault: (error as Error).message }
    }
  }

  /**
   * Returns true if the failure lasted so long that the first retry also failed and the next one is far
   * ahead.
   */
  private async retriedDuringFailure({ client, hash }: MatrixCell): Promise<boolean> {
    const status = await client
      .announceStatus?.(this.runningClients.get(client)!.clientInstance, hash)
      .catch(() => undefined)
    return (
      client.reannounce !== undefined &&
      status?.failed === true &&
      (status.nextSeconds ?? 0) > MAX_AWAITED_RETRY_SECONDS
    )
  }

  /**
   * Waits until the tracker counts the client as a leecher. Unless `soon` is set, forces re-announces
   * meanwhile.
   */
  private async waitForReannounce(
    { client, failure, infoHash, hash }: MatrixCell,
    soon: boolean,
  ): Promise<void> {
    const { clientInstance } = this.runningClients.get(client)!
    const address = this.trackerAddresses.get(failure)!
    let lastRequestMs = 0
    const how = soon ? 'automatically' : 'on a forced announce'
    await until(`the client recovers ${how} after the failure has ended`, REANNOUNCE_TIMEOUT_MS, async () => {
      if (!soon && performance.now() - lastRequestMs > FORCED_REANNOUNCE_DELAY_MS) {
        lastRequestMs = performance.now()
        await client.reannounce!(clientInstance, hash)
      }
      await sleep(POLL_MS)
      const counts = await scrape(address, UDP_PORT, infoHash)
      return counts !== undefined && counts.leechers > 0
    })
  }

  async end(): Promise<void> {
    await Promise.all([...this.runningClients.values()].map(({ program }) => program.stop()))
    await Promise.all([...this.faultyTrackers.values()].map((cause) => cause.stop()))
  }
}

/**
 * True if the client reports the failure quickly. The failure is not held for clients that take a minute to
 * time out.
 */
function reportsPromptly({ client, symptom }: MatrixCell): boolean {
  return (
    client.announceStatus !== undefined &&
    !(symptom === 'silence' && (client.name === 'transmission' || client.name === 'rtorrent'))
  )
}

/**
 * Compares the client's retry schedule with the expectation, allowing for the age of the reading. Returns a
 * description of the mismatch, or undefined.
 */
function findMismatch(
  status: ObservedStatus,
  symptom: Symptom,
  first: number | 'interval',
): string | undefined {
  const { failed, nextSeconds, text, lateSeconds } = status
  const detail = text === '' ? '' : ` ("${text}")`
  if (failed === (symptom === 'unstored'))
    return failed ? `the announce failed${detail}` : 'the client saw no failure'
  if (nextSeconds === undefined) return undefined
  const slack = first === 'interval' ? 0 : Math.max(2, first * 0.1) + 1
  const [from, to] =
    first === 'interval' ? ANNOUNCE_INTERVAL_RANGE_SECONDS : [first - slack - lateSeconds, first + slack]
  if (nextSeconds >= from && nextSeconds <= to) return undefined
  return `the client retries in ${nextSeconds.toFixed(1)} s${detail}; expected ${first === 'interval' ? 'the announce interval' : `${first} s`}`
}

/** Formats the results as a text table with one column per client. */
function formatResultTable(clients: readonly ClientDriver[], results: readonly CellResult[]): string[] {
  const rows = new Map<string, CellResult[]>()
  for (const result of results) {
    const { failure, transport, symptom } = result.cell
    const name = `${failure.name}, ${transport} (${symptom})`
    rows.set(name, [...(rows.get(name) ?? []), result])
  }
  const cells = [
    ['failure', ...clients.map(({ name }) => name)],
    ...[...rows].map(([name, row]) => [
      name,
      ...clients.map((client) => {
        const result = row.find(({ cell }) => cell.client === client)
        return result?.fault === undefined ? (result?.summary ?? '') : `WRONG: ${result.summary}`
      }),
    ]),
  ]
  const widths = cells[0]!.map((_, i) => Math.max(...cells.map((row) => row[i]!.length)))
  return cells.map((row) => `  ${row.map((cell, i) => cell.padEnd(widths[i]!)).join('  ')}`.trimEnd())
}
