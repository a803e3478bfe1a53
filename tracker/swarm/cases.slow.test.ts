// Data-driven tests of the swarm table. Each file in testdata/ uses one store. Peers are printed sorted, so
// the output is deterministic. Commands:
//
//   store interval=S peers=N torrents=N blocks=N [details=on] [allow-private-ips=MODE]
//       Bootstraps a cluster. `interval` is the maximum interval in seconds.
//   apply t=S [member=N] [incarnation=N]
//       Applies the input lines as a batch of a member (default 7) in one run of its process (default 1):
//         join | leave SWARM ADDRESS [left=N] [completed] [id=N] [peer-id=N [key=N]]
//         refresh SWARM ADDRESS    refreshes the peer
//         close-sockets            drops all WebSocket peers of the member
//       `id` is the identity tag (hash of peer_id and key), and `peer-id` adds peer details.
//       The ADDRESS of a WebSocket peer is @NAME.
//   publish SWARM name=TEXT [size=N] [files=N] [private] [token]
//   published SWARM...
//       Prints the stored publications.
//   announce SWARM ADDRESS [left=N] [want=N] [started] [completed] [stopped] [id=N] [peer-id=N]
//       Prints the announce's classification and response, without applying it.
//   scrape SWARM...
//   passkeys off|optional|required; passkey NAME [peers=N]; revoke NAME
//       Manage passkeys. The lines above use one with passkey=NAME [down=N] [up=N] [started].
//   totals
//       Prints the accounting totals of each passkey.
//   allow | deny replace|add|remove|off SWARM...

import { test } from 'node:test'
import { type Case, integerOption, runCases } from '@skep/testing/datadriven.ts'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { addCredentialEntry, revokeCredentialEntry } from './credentials/credential-entry.ts'
import { type Credential, findCredentialByName, listCredentials } from './credentials/credentials.ts'
import {
  accessListChangeEntry,
  BatchWriter,
  batchEntry,
  bootstrapEntry,
  settingsEntry,
} from './entries/entry.ts'
import { EntryApplier } from './machine/apply.ts'
import { memberOfOwnerBit } from './peers/socket-owners.ts'
import { Announcer } from './queries/announce.ts'
import { WebAnnouncer, writeWebChangeRecord } from './queries/web-announce.ts'
import { ALLOW_LIST, DENY_LIST } from './table/access.ts'
import {
  CHANGE_PASSKEY_OFFSET,
  CHANGE_PEER_DETAILS_OFFSET,
  COMPLETED_EVENT_FLAG,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  IPV6_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
} from './table/change.ts'
import { MAX_CLUSTER_VERSION } from './table/cluster-version.ts'
import { tableLimitsForMemory, UNITS_PER_PAGE } from './table/layout.ts'
import type { AccessOperation } from './table/list-operations.ts'
import { encodePublicationRecord, readPublication } from './table/publications.ts'
import { DEFAULT_SETTINGS } from './table/settings.ts'
import { allocateTableBuffers, Store } from './table/store.ts'

const ANNOUNCE_RESULT_NAMES = {
  'no update': 'none',
  refresh: 'refresh',
  'needs commit': 'change',
  denied: 'denied',
  'read conflict': 'busy',
}
const RECORD_WORDS = 24

type PeerCommandLine = {
  readonly swarmName: string
  readonly address: string
  readonly optionArgs: readonly string[]
}

function optionOf(rest: readonly string[], key: string): string | undefined {
  return rest.find((r) => r.startsWith(`${key}=`))?.slice(key.length + 1)
}

/** Writes an address such as `10.0.0.1:6881` or `[fd00::1]:6881` into a record. */
function writeEndpointToRecord(text: string, words: Int32Array): void {
  const [, host, port] = /^\[?([^\]]+?)\]?:(\d+)$/.exec(text)!
  const raw = parseIPv4(host!) ?? parseIPv6(host!)!
  const bytes = Uint8Array.from(raw)
  new Uint8Array(words.buffer, words.byteOffset + 4, 16).set(bytes)
  const n = Number(port)
  words[0]! |= (bytes.length === 16 ? IPV6_FLAG : 0) | ((((n & 0xff) << 8) | (n >>> 8)) << 16)
}

function infoHashOfSwarmName(swarm: string): Int32Array {
  return new Int32Array(5).fill(swarm.charCodeAt(0))
}

/** Returns the peer_id for a browser @NAME: "-NAME" padded with zeros. */
function browserPeerId(address: string): Uint8Array {
  return Buffer.from(`-${address.slice(1)}`.padEnd(20, '\0'))
}

function buildChangeRecord(kind: number, line: PeerCommandLine): Int32Array {
  const words = new Int32Array(RECORD_WORDS)
  if (line.address.startsWith('@')) {
    const infoHash = new Uint8Array(infoHashOfSwarmName(line.swarmName).buffer)
    writeWebChangeRecord(words, kind as typeof KIND_PUT_PEER, 0, browserPeerId(line.address), infoHash)
  } else {
    words[0] = kind
    writeEndpointToRecord(line.address, words)
    words[10] = Number(optionOf(line.optionArgs, 'id') ?? 0)
  }
  if (Number(optionOf(line.optionArgs, 'left') ?? 1) === 0) words[0]! |= SEEDER_FLAG
  if (line.optionArgs.includes('completed')) words[0]! |= COMPLETED_EVENT_FLAG
  if (line.optionArgs.includes('started')) words[0]! |= STARTED_EVENT_FLAG
  words.set(infoHashOfSwarmName(line.swarmName), 5)
  const peerId = optionOf(line.optionArgs, 'peer-id')
  if (peerId !== undefined) {
    words[0]! |= HAS_PEER_DETAILS_FLAG
    words.fill(Number(peerId), CHANGE_PEER_DETAILS_OFFSET, CHANGE_PEER_DETAILS_OFFSET + 5)
    words[CHANGE_PEER_DETAILS_OFFSET + 5] = Number(optionOf(line.optionArgs, 'key') ?? 0)
  }
  return words
}

function formatPasskeyTotals(c: Credential): string {
  return `${c.name} peers=${c.peers} announces=${c.announces} down=${c.downloadedBytes} up=${c.uploadedBytes}`
}

class CaseRunner {
  private store!: Store
  private applier!: EntryApplier
  private announcer!: Announcer
  /** The last batch number of each run (incarnation) of a member's process, keyed by `member/incarnation`. */
  private lastBatchNumbers = new Map<string, number>()
  /** The member that proposes the next entry. */
  private proposingMember = { id: 7, incarnation: 1 }
  private timeMs = 0
  /** Passkey numbers by name, including revoked passkeys. */
  private readonly passkeyNumbers = new Map<string, number>()
  private readonly seenSwarmNames = new Set<string>()

  runCommand(c: Case): string {
    switch (c.command) {
      case 'store':
        return this.bootstrapStore(c)
      case 'apply':
        return this.applyChanges(c)
      case 'announce':
        return this.announce(c)
      case 'publish':
        return this.publish(c)
      case 'published':
        return c.args.map((swarm) => `${swarm} ${this.describePublication(swarm)}`).join('\n')
      case 'passkeys':
        this.applier.apply(settingsEntry({ passkeys: c.args[0] as 'off' }))
        return ''
      case 'passkey':
        return this.addPasskey(c)
      case 'revoke':
        this.applier.apply(revokeCredentialEntry({ kind: 'passkey', name: c.args[0]! }))
        return ''
      case 'totals':
        return listCredentials(this.store, 'passkey').map(formatPasskeyTotals).join('\n')
      case 'scrape':
        return c.args.map((swarm) => `${swarm} ${this.formatScrapeCounts(swarm)}`).join('\n')
      case 'allow':
      case 'deny': {
        const [operation, ...swarms] = c.args
        const hashes = new Uint8Array(
          Int32Array.from(swarms.flatMap((s) => [...infoHashOfSwarmName(s)])).buffer,
        )
        this.applier.apply(
          accessListChangeEntry(
            c.command === 'allow' ? ALLOW_LIST : DENY_LIST,
            operation as AccessOperation,
            0,
            hashes,
          ),
        )
        return ''
      }
    }
    throw new Error(`${c.location}: unknown command ${c.command}`)
  }

  private bootstrapStore(c: Case): string {
    const pages = Math.ceil(integerOption(c, 'peers', 4096) / UNITS_PER_PAGE)
    const limits = {
      ...tableLimitsForMemory(8 << 20, c.options.get('details') === 'on'),
      pages4: pages,
      torrents: integerOption(c, 'torrents', 1024),
      publications: integerOption(c, 'blocks', 1024),
    }
    const interval = integerOption(c, 'interval', 1800)
    this.store = new Store(allocateTableBuffers(limits, true))
    this.applier = new EntryApplier(this.store, { onChangesApplied: () => {}, onBatch: () => {} })
    this.announcer = new Announcer(this.store, 1)
    this.lastBatchNumbers = new Map()
    this.proposingMember = { id: 7, incarnation: 1 }
    this.timeMs = 0
    const allowPrivate = (c.options.get('allow-private-ips') ?? 'auto') as 'auto'
    const settings = {
      ...DEFAULT_SETTINGS,
      intervalSeconds: interval,
      intervalMaxSeconds: interval,
      allowPrivate,
    }
    this.applier.apply(
      bootstrapEntry({
        clusterId: '0'.repeat(32),
        hashKey: [1, 2, 3, 4],
        idKey: [1, 2],
        limits,
        settings,
        clusterVersion: MAX_CLUSTER_VERSION,
      }),
    )
    return 'ok'
  }

  private addPasskey(c: Case): string {
    const name = c.args[0]!
    const initialSigningKeyBytes = new Uint8Array(64).fill(1)
    const maxPeers = integerOption(c, 'peers', 0)
    this.applier.apply(
      addCredentialEntry({
        kind: 'passkey',
        name,
        maxPeers,
        createdAtSeconds: 0,
        proposalId: 0,
        initialSigningKeyBytes,
      }),
    )
    this.passkeyNumbers.set(name, findCredentialByName(this.store, 'passkey', name)!.number)
    return ''
  }

  /** Adds the passkey and the transfer totals to a record. */
  private withPasskey(words: Int32Array, rest: readonly string[]): Int32Array {
    const name = optionOf(rest, 'passkey')
    if (name === undefined) return words
    words[0]! |= HAS_PASSKEY_FLAG | HAS_PEER_DETAILS_FLAG
    const view = new DataView(words.buffer)
    ;['down', 'left', 'up'].forEach((key, i) => {
      view.setBigUint64((CHANGE_PEER_DETAILS_OFFSET + 6 + 2 * i) * 4, BigInt(optionOf(rest, key) ?? 0))
    })
    words[CHANGE_PASSKEY_OFFSET] = this.passkeyNumbers.get(name)!
    return words
  }

  private publish(c: Case): string {
    const [swarm = '', ...flags] = c.args
    const before = this.store.readAllCounters()
    const metadata = {
      name: c.options.get('name') ?? '',
      sizeBytes: BigInt(c.options.get('size') ?? 0),
      pieceLengthBytes: 0,
      filesCount: integerOption(c, 'files', 0),
      private: flags.includes('private'),
      hadWriteToken: flags.includes('token'),
    }
    const writer = this.beginBatch()
    writer.addPublications(
      0,
      [encodePublicationRecord(new Uint8Array(infoHashOfSwarmName(swarm).buffer), metadata)],
      1,
    )
    this.applier.apply(batchEntry(this.timeMs, [writer.bytes()]))
    return this.formatCounterChanges(before)
  }

  private describePublication(swarm: string): string {
    const k = this.store.findTorrentOffset(infoHashOfSwarmName(swarm), 0)
    const read = k < 0 ? null : readPublication(this.store, k)
    if (read === null) return 'nothing'
    const { name, sizeBytes, filesCount, publishedSeconds, hadWriteToken } = read
    const more = `${read.private ? ' private' : ''}${hadWriteToken ? ' token' : ''}`
    return `"${name}" size=${sizeBytes} files=${filesCount} at=${publishedSeconds}${more}`
  }

  private formatCounterChanges(before: ReturnType<Store['readAllCounters']>): string {
    return Object.entries(this.store.readAllCounters())
      .filter(([name, n]) => n !== before[name as keyof typeof before])
      .map(([name, n]) => `${name}=${n - before[name as keyof typeof before]}`)
      .join(' ')
  }

  /**
   * Runs a scenario file's `apply` command, which applies peer changes at a given time. Cluster time advances
   * by at most two seconds per log entry, so empty entries are applied first as needed.
   */
  private applyChanges(c: Case): string {
    const before = this.store.readAllCounters()
    const until = integerOption(c, 't', this.timeMs / 1000) * 1000
    this.proposingMember = {
      id: integerOption(c, 'member', 7),
      incarnation: integerOption(c, 'incarnation', 1),
    }
    while (this.timeMs + 2000 < until) this.applyBatchEntry((this.timeMs += 2000), [], [])
    this.timeMs = until
    const changes: Int32Array[] = []
    const refreshes: number[] = []
    const swarms = new Set<string>()
    for (const text of c.input.split('\n').filter((l) => l !== '')) {
      if (text === 'close-sockets')
        changes.push(new Int32Array(RECORD_WORDS).fill(KIND_REMOVE_MEMBER_WEB_PEERS, 0, 1))
      if (text === 'close-sockets') continue
      const [kind, swarmName, address, ...optionArgs] = text.split(' ') as [string, string, string]
      swarms.add(swarmName)
      const words = this.withPasskey(
        buildChangeRecord(kind === 'leave' ? KIND_REMOVE_PEER : KIND_PUT_PEER, {
          swarmName,
          address,
          optionArgs,
        }),
        optionArgs,
      )
      if (kind !== 'refresh') changes.push(words)
      else if (this.announcer.announce(words, 0, 0, 1, new Uint16Array(900), 0) === 'refresh')
        refreshes.push(this.announcer.encodedPeerRefresh)
    }
    for (const s of swarms) this.seenSwarmNames.add(s)
    this.applyBatchEntry(this.timeMs, changes, refreshes)
    const shown = swarms.size > 0 ? [...swarms] : [...this.seenSwarmNames]
    return [...shown.map((s) => `${s} ${this.formatScrapeCounts(s)}`), this.formatCounterChanges(before)]
      .filter((l) => l !== '')
      .join('\n')
  }

  /** Starts the current member's next batch. */
  private beginBatch(): BatchWriter {
    const { id, incarnation } = this.proposingMember
    const number = (this.lastBatchNumbers.get(`${id}/${incarnation}`) ?? 0) + 1
    this.lastBatchNumbers.set(`${id}/${incarnation}`, number)
    const writer = new BatchWriter(1 << 16)
    writer.beginBatch(id, incarnation, number)
    return writer
  }

  private applyBatchEntry(
    timeMs: number,
    changes: readonly Int32Array[],
    refreshes: readonly number[],
  ): void {
    const writer = this.beginBatch()
    const words = new Int32Array(RECORD_WORDS * Math.max(1, changes.length))
    changes.forEach((record, i) => {
      words.set(record, i * RECORD_WORDS)
    })
    writer.addChanges(0, { words, at: (n) => n * RECORD_WORDS }, 0, changes.length)
    if (refreshes.length > 0) writer.addRefreshes(0, Int32Array.from(refreshes), refreshes.length)
    this.applier.apply(batchEntry(timeMs, [writer.bytes()]))
  }

  private formatScrapeCounts(swarm: string): string {
    const a = this.announcer
    a.scrape(infoHashOfSwarmName(swarm), 0)
    return `seeders=${a.seeders} leechers=${a.leechers} completed=${a.completed}`
  }

  /**
   * Runs a WebSocket announce on a member. Prints its classification, and the peers that can receive its
   * offers with the members they are connected to.
   */
  private announceBrowser(c: Case, words: Int32Array): string {
    const self = { id: integerOption(c, 'member', 7), incarnation: integerOption(c, 'incarnation', 1) }
    const a = new WebAnnouncer(this.store, 1, self)
    const what = a.announce(words, 0, integerOption(c, 'want', 10))
    if (what !== 'no update' && what !== 'refresh') return ANNOUNCE_RESULT_NAMES[what]
    const found = a.recipients.map(({ peerId, ownerMask }) => {
      const name = peerId.slice(1).replace(/\0+$/, '')
      const bits = [...Array(16).keys()].map((bit) => ownerMask & (1 << bit)).filter((bit) => bit !== 0)
      return `@${name} at ${bits.map((bit) => memberOfOwnerBit(this.store, bit)).join()}`
    })
    return [
      `${ANNOUNCE_RESULT_NAMES[what]} seeders=${a.seeders} leechers=${a.leechers}`,
      ...found.sort(),
    ].join('\n')
  }

  private announce(c: Case): string {
    const [swarmName = '', address = '', ...flags] = c.args
    const optionArgs = [...flags]
    for (const [key, value] of c.options) optionArgs.push(`${key}=${value}`)
    const kind = optionArgs.includes('stopped') ? KIND_REMOVE_PEER : KIND_PUT_PEER
    const words = this.withPasskey(buildChangeRecord(kind, { swarmName, address, optionArgs }), optionArgs)
    if (address.startsWith('@')) return this.announceBrowser(c, words)
    const out = new Uint16Array(4000)
    const a = this.announcer
    const what = a.announce(words, 0, integerOption(c, 'want', 50), 3, out, 0)
    if (what !== 'no update' && what !== 'refresh') return ANNOUNCE_RESULT_NAMES[what]
    const bytes = new Uint8Array(out.buffer)
    const four = Array.from({ length: a.ipv4PeersWritten }, (_, i) => {
      const b = bytes.subarray(i * 6, i * 6 + 6)
      return `${b[0]}.${b[1]}.${b[2]}.${b[3]}:${(b[4]! << 8) | b[5]!}`
    })
    const six = Array.from({ length: a.ipv6PeersWritten }, (_, i) => {
      const from = a.ipv4PeersWritten * 6 + i * 18
      const b = bytes.subarray(from, from + 18)
      const halves = Array.from({ length: 8 }, (_, j) => ((b[j * 2]! << 8) | b[j * 2 + 1]!).toString(16))
      return `[${halves.join(':')}]:${(b[16]! << 8) | b[17]!}`
    })
    return [
      `${ANNOUNCE_RESULT_NAMES[what]} seeders=${a.seeders} leechers=${a.leechers}`,
      ...four.sort(),
      ...six.sort(),
    ].join('\n')
  }
}

for (const name of [
  'announce',
  'expiry',
  'capacity',
  'access',
  'dual-stack',
  'keys',
  'moves',
  'publications',
  'browsers',
  'passkeys',
])
  test(`the swarm table behaves as the scenario file ${name} specifies`, async () => {
    const world = new CaseRunner()
    await runCases(new URL(`./testdata/${name}.txt`, import.meta.url), (c) => world.runCommand(c))
  })
