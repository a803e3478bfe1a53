// What a program may rely on, played by one client of the typed service: the same steps in Node and in a
// browser, by every protocol and transport. Refuses: anything that is not there in both; a browser runs this
// file, too, its types taken out.

import type { Client, Code, ConnectError } from '@connectrpc/connect'
import type {
  ListedSwarm,
  Tracker,
  WatchSwarmsResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

type Given = {
  /** Without a token, and with one that reads. */
  readonly client: Client<typeof Tracker>
  readonly reader: Client<typeof Tracker>
  /** One byte that no other player has: info-hashes and ports are made of it. */
  readonly number: number
  readonly ConnectError: typeof ConnectError
  readonly Code: typeof Code
}
export type Step = { readonly name: string; readonly failure: string | null }
type Play = (given: Given) => Promise<void>

const bytes = (byte: number, last = byte): Uint8Array<ArrayBuffer> => {
  const made = new Uint8Array(20).fill(byte)
  made[19] = last
  return made
}

function same(got: unknown, wanted: unknown): void {
  const [a, b] = [got, wanted].map((value) =>
    JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? String(v) : v)),
  )
  if (a !== b) throw new Error(`${a} instead of ${b}`)
}

const published = (number: number, name = `number ${number}`, peer = 1) => ({
  ...{ infoHash: bytes(number), name, sizeBytes: 5_000_000_000n },
  ...{ peerId: bytes(peer), port: 1000 + number, filesCount: 2 },
})

const publish: Play = async ({ client, number }) => {
  const first = await client.publish(published(number))
  same(
    [first.publication?.name, first.publication?.sizeBytes, first.known],
    [`number ${number}`, 5_000_000_000n, false],
  )
  same([first.seeders, first.leechers], [1, 0])
  const second = await client.publish(published(number, 'another name'))
  same([second.publication?.name, second.known], [`number ${number}`, true])
}

const announce: Play = async ({ client, number }) => {
  const infoHash = bytes(number)
  const who = { infoHash, peerId: bytes(2), port: 2000 + number, leftBytes: 7n }
  const started = await client.announce({ ...who, event: 1 })
  same(
    started.peers.map(({ port }) => port),
    [1000 + number],
  )
  same([started.seeders, started.leechers, started.externalAddress], [1, 1, '127.0.0.1'])
  same((await client.announce({ ...who, leftBytes: 0n, event: 3 })).completed, 1)
  const { swarms } = await client.scrape({ infoHashes: [bytes(0), infoHash] })
  same(
    swarms.map(({ seeders, leechers, completed }) => [seeders, leechers, completed]),
    [
      [0, 0, 0],
      [2, 0, 1],
    ],
  )
  const stopped = await client.announce({ ...who, event: 2 })
  same([stopped.seeders, stopped.peers.length], [1, 0])
}

/** What goes wrong, as the error says it. */
async function errorOf({ ConnectError }: Given, call: Promise<unknown>): Promise<ConnectError> {
  try {
    await call
  } catch (error) {
    return ConnectError.from(error)
  }
  throw new Error('no error')
}

const faults: Play = async (given) => {
  const { client, Code, number } = given
  const short = await errorOf(
    given,
    client.announce({ infoHash: new Uint8Array(5), peerId: bytes(1), port: 1 }),
  )
  same([Code[short.code], /^info_hash: /.test(short.rawMessage)], ['InvalidArgument', true])
  // `buf.validate.Violations`: the message's bytes have the field's name in them.
  const [detail] = short.details as { type?: string; value?: Uint8Array }[]
  same(detail?.type, 'buf.validate.Violations')
  same(new TextDecoder().decode(detail?.value).includes('info_hash'), true)
  const name = await errorOf(given, client.publish(published(number, 'two\nlines')))
  same([Code[name.code], /^name: /.test(name.rawMessage)], ['InvalidArgument', true])
}

const lists: Play = async (given) => {
  const { client, reader, Code, number } = given
  same(Code[(await errorOf(given, client.listSwarms({}))).code], 'Unauthenticated')
  for (const i of [1, 2, 3])
    await client.publish({
      ...published(number, `list ${number} ${'cab'[i - 1]}`),
      infoHash: bytes(number, i),
    })
  const found: ListedSwarm[] = []
  let pageToken = ''
  do {
    const page = await reader.listSwarms({ filter: `LIST ${number} `, order: 3, pageSize: 2, pageToken })
    same(page.totalCount, 3)
    found.push(...page.swarms)
    pageToken = page.nextPageToken
  } while (pageToken !== '')
  same(
    found.map(({ publication }) => publication?.name.slice(-1)),
    ['a', 'b', 'c'],
  )
  same(
    found.map(({ infoHash }) => infoHash[19]),
    [2, 3, 1],
  )
}

const readsOnly: Play = async ({ reader, number }) => {
  const { publication, known } = await reader.publish(published(number, 'changed by a reader'))
  same([publication?.name, known], [`number ${number}`, true])
}

const watches: Play = async ({ client, reader, number }) => {
  const infoHash = bytes(number)
  const end = new AbortController()
  const request = { infoHashes: [infoHash], peers: true, periodMs: 100 }
  const stream = reader.watchSwarms(request, { signal: end.signal, timeoutMs: 0 })[Symbol.asyncIterator]()
  const next = async (): Promise<WatchSwarmsResponse> => (await stream.next()).value
  const first = await next()
  same([first.reset, first.swarms.length, first.swarms[0]?.leechers], [true, 1, 0])
  same(
    first.peers[0]?.peers.map(({ address, port, seeder }) => [address, port, seeder]),
    [['127.0.0.1', 1000 + number, true]],
  )
  await client.announce({ infoHash, peerId: bytes(3), port: 3000 + number, leftBytes: 9n, event: 1 })
  const second = await next()
  same([second.reset, second.swarms[0]?.leechers, second.peers[0]?.peers.length], [false, 1, 2])
  end.abort()
  await stream.next().catch(() => {})
}

const deadlines: Play = async (given) => {
  const { reader, Code } = given
  const waits = async () => {
    for await (const _ of reader.watchSwarms({ filter: 'nobody has this' }, { timeoutMs: 300 }));
  }
  same(Code[(await errorOf(given, waits())).code], 'DeadlineExceeded')
}

const STEPS: readonly (readonly [string, Play])[] = [
  ['publishes, and what was said first stands', publish],
  ['announces, completes, scrapes and stops', announce],
  ['is told which field is wrong', faults],
  ['lists by page, with a token only', lists],
  ['changes nothing with a token that reads', readsOnly],
  ['watches a swarm and its peers', watches],
  ['is held to its deadline', deadlines],
]

/** All steps, in order; a later one may need what an earlier one did. */
export async function play(given: Given): Promise<Step[]> {
  const steps: Step[] = []
  for (const [name, run] of STEPS) steps.push(await stepOf(name, () => run(given)))
  return steps
}

/** It fails by throwing. */
export const stepOf = (name: string, run: () => Promise<unknown>): Promise<Step> =>
  run().then(
    () => ({ name, failure: null }),
    (error: unknown) => ({ name, failure: String(error) }),
  )
