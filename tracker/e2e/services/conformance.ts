// Conformance steps for the gRPC/Connect API, run with every protocol and transport. A browser also runs this
// file, with the types stripped, so it may use only APIs that exist in both Node.js and browsers.

import type { Client, Code, ConnectError } from '@connectrpc/connect'
import type {
  ListedSwarm,
  Tracker,
  WatchSwarmsResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

type StepContext = {
  /** A client without a token. `reader` has a read-only token. */
  readonly client: Client<typeof Tracker>
  readonly reader: Client<typeof Tracker>
  /** A byte value that is unique to this run of the steps. Info hashes and ports are derived from it. */
  readonly number: number
  readonly ConnectError: typeof ConnectError
  readonly Code: typeof Code
}
export type StepResult = { readonly name: string; readonly failure: string | null }
type TestStep = (context: StepContext) => Promise<void>

function filled20Bytes(byte: number, last = byte): Uint8Array<ArrayBuffer> {
  const result = new Uint8Array(20).fill(byte)
  result[19] = last
  return result
}

function assertEqual(got: unknown, wanted: unknown): void {
  const [a, b] = [got, wanted].map((value) =>
    JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? String(v) : v)),
  )
  if (a !== b) throw new Error(`${a} instead of ${b}`)
}

function publishRequest(number: number, name = `number ${number}`, peer = 1) {
  return {
    infoHash: filled20Bytes(number),
    name,
    sizeBytes: 5_000_000_000n,
    peerId: filled20Bytes(peer),
    port: 1000 + number,
    filesCount: 2,
  }
}

const testPublish: TestStep = async ({ client, number }) => {
  const first = await client.publish(publishRequest(number))
  assertEqual(
    [first.publication?.name, first.publication?.sizeBytes, first.known],
    [`number ${number}`, 5_000_000_000n, false],
  )
  assertEqual([first.seeders, first.leechers], [1, 0])
  const second = await client.publish(publishRequest(number, 'another name'))
  assertEqual([second.publication?.name, second.known], [`number ${number}`, true])
}

const testAnnounce: TestStep = async ({ client, number }) => {
  const infoHash = filled20Bytes(number)
  const peerInfo = { infoHash, peerId: filled20Bytes(2), port: 2000 + number, leftBytes: 7n }
  const started = await client.announce({ ...peerInfo, event: 1 })
  assertEqual(
    started.peers.map(({ port }) => port),
    [1000 + number],
  )
  assertEqual([started.seeders, started.leechers, started.externalAddress], [1, 1, '127.0.0.1'])
  assertEqual((await client.announce({ ...peerInfo, leftBytes: 0n, event: 3 })).completed, 1)
  const { swarms } = await client.scrape({ infoHashes: [filled20Bytes(0), infoHash] })
  assertEqual(
    swarms.map(({ seeders, leechers, completed }) => [seeders, leechers, completed]),
    [
      [0, 0, 0],
      [2, 0, 1],
    ],
  )
  const stopped = await client.announce({ ...peerInfo, event: 2 })
  assertEqual([stopped.seeders, stopped.peers.length], [1, 0])
}

/** Returns the error with which `call` rejects. Throws if the call succeeds. */
async function expectRejection({ ConnectError }: StepContext, call: Promise<unknown>): Promise<ConnectError> {
  try {
    await call
  } catch (error) {
    return ConnectError.from(error)
  }
  throw new Error('no error')
}

const testInvalidArguments: TestStep = async (context) => {
  const { client, Code, number } = context
  const short = await expectRejection(
    context,
    client.announce({ infoHash: new Uint8Array(5), peerId: filled20Bytes(1), port: 1 }),
  )
  assertEqual([Code[short.code], /^info_hash: /.test(short.rawMessage)], ['InvalidArgument', true])
  // The detail is a `buf.validate.Violations` message, whose encoded bytes contain the field name.
  const [detail] = short.details as { type?: string; value?: Uint8Array }[]
  assertEqual(detail?.type, 'buf.validate.Violations')
  assertEqual(new TextDecoder().decode(detail?.value).includes('info_hash'), true)
  const name = await expectRejection(context, client.publish(publishRequest(number, 'two\nlines')))
  assertEqual([Code[name.code], /^name: /.test(name.rawMessage)], ['InvalidArgument', true])
}

const testListing: TestStep = async (context) => {
  const { client, reader, Code, number } = context
  assertEqual(Code[(await expectRejection(context, client.listSwarms({}))).code], 'Unauthenticated')
  for (const i of [1, 2, 3])
    await client.publish({
      ...publishRequest(number, `list ${number} ${'cab'[i - 1]}`),
      infoHash: filled20Bytes(number, i),
    })
  const found: ListedSwarm[] = []
  let pageToken = ''
  do {
    const page = await reader.listSwarms({ filter: `LIST ${number} `, order: 3, pageSize: 2, pageToken })
    assertEqual(page.totalCount, 3)
    found.push(...page.swarms)
    pageToken = page.nextPageToken
  } while (pageToken !== '')
  assertEqual(
    found.map(({ publication }) => publication?.name.slice(-1)),
    ['a', 'b', 'c'],
  )
  assertEqual(
    found.map(({ infoHash }) => infoHash[19]),
    [2, 3, 1],
  )
}

const testReadOnlyCalls: TestStep = async ({ reader, number }) => {
  const { publication, known } = await reader.publish(publishRequest(number, 'changed by a reader'))
  assertEqual([publication?.name, known], [`number ${number}`, true])
}

const testWatch: TestStep = async ({ client, reader, number }) => {
  const infoHash = filled20Bytes(number)
  const end = new AbortController()
  const request = { infoHashes: [infoHash], peers: true, periodMs: 100 }
  const stream = reader.watchSwarms(request, { signal: end.signal, timeoutMs: 0 })[Symbol.asyncIterator]()
  const next = async (): Promise<WatchSwarmsResponse> => (await stream.next()).value
  const first = await next()
  assertEqual([first.reset, first.swarms.length, first.swarms[0]?.leechers], [true, 1, 0])
  assertEqual(
    first.peers[0]?.peers.map(({ address, port, seeder }) => [address, port, seeder]),
    [['127.0.0.1', 1000 + number, true]],
  )
  await client.announce({ infoHash, peerId: filled20Bytes(3), port: 3000 + number, leftBytes: 9n, event: 1 })
  const second = await next()
  assertEqual([second.reset, second.swarms[0]?.leechers, second.peers[0]?.peers.length], [false, 1, 2])
  end.abort()
  await stream.next().catch(() => {})
}

const testDeadlines: TestStep = async (context) => {
  const { reader, Code } = context
  const waits = async () => {
    for await (const _ of reader.watchSwarms({ filter: 'unknown token' }, { timeoutMs: 300 }));
  }
  assertEqual(Code[(await expectRejection(context, waits())).code], 'DeadlineExceeded')
}

/** Later steps depend on earlier ones. */
export const STEPS: readonly (readonly [string, TestStep])[] = [
  ['publishes, and the first registration wins', testPublish],
  ['announces, completes, scrapes and stops', testAnnounce],
  ['gets an error that names the invalid field', testInvalidArguments],
  ['lists swarms page by page, and only with a token', testListing],
  ['cannot change anything with a reader token', testReadOnlyCalls],
  ['watches a swarm and its peers', testWatch],
  ['gets an error when its deadline passes', testDeadlines],
]

/** Runs all steps in a browser, which has no node:test. @public */
export async function runConformanceSteps(context: StepContext): Promise<StepResult[]> {
  const steps: StepResult[] = []
  for (const [name, run] of STEPS) steps.push(await runStep(name, () => run(context)))
  return steps
}

/** Runs one step and returns its result. A rejection becomes the step's failure. */
function runStep(name: string, run: () => Promise<unknown>): Promise<StepResult> {
  return run().then(
    () => ({ name, failure: null }),
    (error: unknown) => ({ name, failure: String(error) }),
  )
}
