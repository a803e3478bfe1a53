// Implements `skep ctl tickets`, which manages passkeys: personal announce URLs that work with unmodified
// clients. It lists them with their usage, and adds, shows, revokes and rotates them. The cluster generates
// the passkeys.

import { UsageError } from '@skep/cli/command.ts'
import { suggestion } from '@skep/cli/nearest.ts'
import { harmless } from '@skep/cli/screen.ts'
import { type Ticket, TicketMode } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { rounded, size } from '@skep/wire/words.ts'
import { readInfoHash } from '../access/info-hash-list.ts'
import { memberEndpoints, portsOf, tiersOf } from './announce-list.ts'
import type { CtlContext, CtlSubcommand } from './asked.ts'
import { EXPIRES, expiryText, isoTime, lifetimeOf, seenText } from './lifetime.ts'
import { withNameSuggestion } from './names.ts'
import { allPasskeys } from './pages.ts'
import { columns } from './table.ts'

const ACTIONS = ['list', 'add', 'show', 'revoke', 'rotate'] as const
const SORTS = ['name', 'peers', 'down', 'up', 'ratio', 'seen'] as const

export const PASSKEY_CALLS: readonly CtlSubcommand[] = [
  {
    name: 'tickets',
    summary: 'Personal announce URLs of a private tracker: list, add, show, revoke, rotate.',
    words: [
      ['[action]', 'list; add, show or revoke NAME; rotate: a new key for all of them', 'list'],
      ['[name]', 'of whom the ticket is for, at most 32 bytes'],
    ],
    options: [
      ['--info-hash <hash>', 'add: for this torrent alone; hexadecimal, base32 or a magnet link.'],
      EXPIRES,
      ['--peers <number>', 'add: so many clients at once in a torrent, at most.'],
      ['--sort <column>', `list: by ${SORTS.join(', ')}; default name.`],
    ],
    examples: [
      ['skep ctl tickets add ada --expires 30d', 'announce URLs for ada'],
      ['skep ctl settings set tickets=required', 'from now on nobody is served without one'],
      ['skep ctl tickets --sort ratio', 'who gives least for what they take comes first'],
      ['skep ctl tickets revoke ada', 'every replica refuses that ticket'],
    ],
    run: passkeys,
  },
]

async function passkeys(context: CtlContext, action = 'list', name?: string): Promise<undefined> {
  if (!(ACTIONS as readonly string[]).includes(action))
    throw new UsageError(`tickets ${action}: list, add, show, revoke or rotate${suggestion(action, ACTIONS)}`)
  const alone = action === 'list' || action === 'rotate'
  if (alone && name !== undefined) throw new UsageError(`tickets ${action} takes no name`)
  if (!alone && name === undefined) throw new UsageError(`tickets ${action} needs a name: whom is it for?`)
  if (action === 'list') await list(context)
  else if (action === 'rotate') await rotate(context)
  else if (action === 'revoke') await revoke(context, name!)
  else await printUrls(context, name!, action === 'add')
}

async function list({ client, json, options, print, note }: CtlContext): Promise<void> {
  const sort = String(options.sort ?? 'name')
  if (!(SORTS as readonly string[]).includes(sort))
    throw new UsageError(`--sort ${sort}: ${SORTS.join(', ')}${suggestion(sort, SORTS)}`)
  const all = await allPasskeys(client)
  const sorted = all.toSorted(ORDERS[sort as keyof typeof ORDERS])
  if (json) print(JSON.stringify(sorted.map(jsonOf), null, 2))
  else if (all.length === 0) note('there is no ticket yet: skep ctl tickets add NAME makes one')
  else print(columns(HEAD, sorted.map(rowOf)))
}

/** Returns the share ratio (uploaded over downloaded), or Infinity if nothing was downloaded. */
const ratioOf = ({ uploadedBytes, downloadedBytes }: Ticket): number =>
  downloadedBytes === 0n ? Number.POSITIVE_INFINITY : Number(uploadedBytes) / Number(downloadedBytes)

const seenAgo = ({ seenSecondsAgo }: Ticket): number => Number(seenSecondsAgo ?? Number.MAX_SAFE_INTEGER)
const byName = (a: Ticket, b: Ticket): number => a.name.localeCompare(b.name, 'en', { numeric: true })

/** Sort orders. Names, ratios and time since last seen ascend, while peer counts and byte totals descend. */
const ORDERS: Readonly<Record<(typeof SORTS)[number], (a: Ticket, b: Ticket) => number>> = {
  name: byName,
  peers: (a, b) => b.peers - a.peers || byName(a, b),
  down: (a, b) => Number(b.downloadedBytes - a.downloadedBytes) || byName(a, b),
  up: (a, b) => Number(b.uploadedBytes - a.uploadedBytes) || byName(a, b),
  ratio: (a, b) => (ratioOf(a) === ratioOf(b) ? byName(a, b) : ratioOf(a) - ratioOf(b)),
  seen: (a, b) => seenAgo(a) - seenAgo(b) || byName(a, b),
}

const HEAD = ['name', 'torrent', 'expires', 'peers', 'down', 'up', 'ratio', 'last seen']

const rowOf = (ticket: Ticket): string[] => [
  harmless(ticket.name),
  ticket.infoHash.length === 0 ? 'all' : hex(ticket.infoHash),
  expiryText(ticket.expiresAt),
  ticket.peersMost === 0 ? String(ticket.peers) : `${ticket.peers} of ${ticket.peersMost}`,
  size(ticket.downloadedBytes),
  size(ticket.uploadedBytes),
  ticket.downloadedBytes === 0n ? '-' : rounded(ratioOf(ticket)),
  seenText(ticket),
]

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

const jsonOf = (ticket: Ticket): object => ({
  name: ticket.name,
  infoHash: ticket.infoHash.length === 0 ? null : hex(ticket.infoHash),
  expiresAt: isoTime(ticket.expiresAt),
  madeAt: isoTime(ticket.madeAt),
  peers: ticket.peers,
  peersMost: ticket.peersMost === 0 ? null : ticket.peersMost,
  downloadedBytes: Number(ticket.downloadedBytes),
  uploadedBytes: Number(ticket.uploadedBytes),
  announces: Number(ticket.announces),
  seenSecondsAgo: ticket.seenSecondsAgo === undefined ? null : Number(ticket.seenSecondsAgo),
})

/** Prints the announce URLs of a new or existing passkey. */
async function printUrls(context: CtlContext, name: string, isNew: boolean): Promise<void> {
  const { client, json, options, print, note } = context
  const { ticket, text } = isNew
    ? await client.addTicket(addRequestOf(name, options))
    : await fetchPasskey(context, name)
  const status = await client.status({})
  const endpoints = memberEndpoints(status.raft, portsOf(status))
  // A standalone replica has no advertised address, so fall back to loopback.
  const known = endpoints.length > 0 ? endpoints : [{ ...portsOf(status), host: '127.0.0.1' }]
  const tiers = ['http', 'udp'].flatMap((protocol) =>
    tiersOf(known, protocol as 'http' | 'udp').map(([url]) => [withPasskey(url!, text)]),
  )
  if (json)
    print(
      JSON.stringify(
        { ...jsonOf(ticket!), ticket: text, announce: tiers[0]![0], 'announce-list': tiers },
        null,
        2,
      ),
    )
  else print(tiers.join('\n\n'))
  note(`whoever has one of these URLs is taken for ${harmless(name)}: give them to nobody else`)
  if (endpoints.length === 0) note('put the name that clients know this replica by in place of 127.0.0.1')
  note('udp:// carries a ticket in clients made with libtorrent, such as qBittorrent; others need http://')
  if (status.tickets === TicketMode.OFF)
    note('tickets are not looked at yet: skep ctl settings set tickets=required (or optional)')
}

/**
 * Adds a passkey to an announce URL: `/t/PASSKEY/announce` for HTTP, and `?t=PASSKEY` as URL data for UDP
 * (BEP 41).
 */
const withPasskey = (url: string, ticket: string): string =>
  url.startsWith('udp') ? `${url}?t=${ticket}` : url.replace(/\/announce$/, `/t/${ticket}/announce`)

async function fetchPasskey({ client }: CtlContext, name: string) {
  return await client.getTicket({ name }).catch(async (error: unknown) => {
    throw await withNameSuggestion(error, name, () => allPasskeys(client))
  })
}

function addRequestOf(name: string, options: CtlContext['options']) {
  const { infoHash, peers } = options as { readonly infoHash?: string; readonly peers?: string }
  const hash = infoHash === undefined ? '' : readInfoHash(infoHash)
  if (hash === null)
    throw new UsageError(
      `--info-hash ${infoHash}: 40 hexadecimal digits, 32 of base32, or a magnet link are needed`,
    )
  const peersMost = peers === undefined ? 0 : Number(peers)
  if (!Number.isInteger(peersMost) || peersMost < 0 || peersMost > 0x7fffffff || peers === '')
    throw new UsageError(`--peers ${peers}: a whole number of clients`)
  return { name, infoHash: Buffer.from(hash, 'hex'), lifetimeSeconds: lifetimeOf(options.expires), peersMost }
}

async function revoke({ client, json, print }: CtlContext, name: string): Promise<void> {
  await client.revokeTicket({ name }).catch(async (error: unknown) => {
    throw await withNameSuggestion(error, name, () => allPasskeys(client))
  })
  print(
    json ? '{}' : `the ticket of ${harmless(name)} is refused from now on, and its peers leave the swarms`,
  )
}

async function rotate({ client, json, print, note }: CtlContext): Promise<void> {
  const { generation } = await client.rotateTicketKey({})
  print(json ? JSON.stringify({ generation }) : `tickets are made with key ${generation} from now on`)
  note(
    'URLs that were handed out since the last rotation stay good until the next one, older ones have ended: ' +
      'skep ctl tickets show NAME prints the new ones',
  )
}
