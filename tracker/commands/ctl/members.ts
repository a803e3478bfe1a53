// The `skep ctl` subcommands for membership, leadership transfer, the event log and fault injection. The
// leader validates the changes (see common/leader.ts for forwarding).

import { UsageError } from '@skep/cli/command.ts'
import { FAILURE } from '@skep/cli/exit-codes.ts'
import { parseMilliseconds } from '@skep/cli/options/values.ts'
import { formatSuggestion } from '@skep/cli/suggest.ts'
import { quoteShellWords } from '@skep/cli/terminal/shell-quote.ts'
import { Cut, type EventsResponse, OwnFault } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { networkKeyPath } from '../../admin/keys/network-key.ts'
import { formatMembersTable, formatProtoJson } from './common/format.ts'
import type { CtlContext, CtlSubcommand } from './common/subcommand.ts'

export const MEMBERS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'members',
    helpSummary: 'List the members with their roles and replication lag.',
    run: listMembers,
  },
  {
    name: 'add',
    helpSummary: 'Print the command that joins a new replica to the cluster.',
    positionalArgs: [['[name]', 'name of the new replica', '']],
    run: printJoinCommand,
  },
  {
    name: 'promote',
    helpSummary: 'Promote learners to voters.',
    positionalArgs: [['<member...>', 'names or IDs; give two to keep the number of voters odd']],
    run: promoteMembers,
  },
  {
    name: 'demote',
    helpSummary: 'Demote voters to learners.',
    positionalArgs: [['<member...>', 'names or IDs']],
    run: demoteMembers,
  },
  {
    name: 'remove',
    helpSummary: 'Permanently remove a member from the cluster.',
    positionalArgs: [['<member>', 'name or ID']],
    run: removeMember,
  },
  {
    name: 'transfer',
    helpSummary: 'Transfer leadership to another voter.',
    positionalArgs: [['[member]', 'name or ID; default: the best candidate']],
    run: transferLeadership,
  },
  {
    name: 'events',
    helpSummary: 'List elections, transfers, joins and removals, oldest first.',
    options: [['--watch', 'Keep printing new events until Ctrl-C.']],
    run: printEvents,
  },
  {
    name: 'fault',
    targetsOneReplica: () => true,
    helpSummary: 'Inject a network fault, pause or slow disk, for testing. Requires --allow-faults.',
    positionalArgs: [['[member]', 'name or ID of the member whose link is affected']],
    options: [
      ['--cut <out|in|both>', 'Block outgoing connections, incoming connections or both.'],
      ['--delay <duration>', 'Delay all messages to the member.'],
      ['--loss <share>', 'Drop this fraction of Raft messages and heartbeats, from 0 to 1.'],
      ['--pause', 'Pause this replica. Takes no member.'],
      ['--slow-disk <duration>', 'Delay each log write on this replica. Takes no member.'],
      ['--for <duration>', 'Duration of the fault. Default: 10s, maximum: 10m.'],
      ['--heal', 'End the fault now.'],
    ],
    run: injectFault,
  },
]

async function listMembers({ client, wantsJson, print }: CtlContext): Promise<undefined> {
  const response = await client.status({})
  if (wantsJson) print(response.raft === undefined ? '{}' : formatProtoJson('raft', response.raft))
  else
    print(
      response.bootstrapPendingReason === ''
        ? formatMembersTable(response)
        : `Not a cluster member yet: ${response.bootstrapPendingReason}`,
    )
}

const NETWORK_KEY_FILE_NAME = 'network.key'

/**
 * Prints the command for starting a new replica. It changes nothing: the new replica requests membership
 * itself, with its own ID.
 */
async function printJoinCommand(
  { client, resolvedConfig, wantsJson, print }: CtlContext,
  name = '',
): Promise<number | undefined> {
  const { raft, bootstrapPendingReason } = await client.status({})
  const members = raft?.members ?? []
  const join = members.map((m) => m.address).filter((address) => address !== '')
  if (join.length === 0) {
    print(
      bootstrapPendingReason === ''
        ? 'this replica has no advertised address, so others cannot join it; start it with --initial-members or --join'
        : `not a cluster member yet: ${bootstrapPendingReason}`,
    )
    return FAILURE
  }
  const existing = members.find((m) => m.name === name)
  const newName = name === '' ? unusedMemberName(members.map((m) => m.name)) : name
  const port = /:(\d+)$/.exec(join[0]!)![1]!
  const args = ['skep', 'tracker', '--name', newName, '--join', join.join(',')]
  args.push('--replica-address', `HOST:${port}`, '--network-key-file', NETWORK_KEY_FILE_NAME)
  if (wantsJson) print(JSON.stringify({ name: newName, join, command: quoteShellWords(args) }, null, 2))
  else {
    const key = networkKeyPath(resolvedConfig.config.dataDir, resolvedConfig.config.networkKeyFile)
    print(`Copy ${key} to ${NETWORK_KEY_FILE_NAME} on the new machine (mode 0600), then run there:`)
    print(`  ${quoteShellWords(args)}`)
    print(
      'Replace HOST with the name or address at which the other replicas reach the new one. It joins as a learner',
    )
    print('and is promoted once it has caught up, if the number of voters stays odd (see skep ctl members).')
    if (existing !== undefined)
      print(
        `A member named ${name} already exists. If that member is lost, the new replica replaces it; otherwise it is rejected.`,
      )
  }
  return
}

/** Returns an unused name, such as r3 after r0, r1 and r2. */
const unusedMemberName = (names: readonly string[]): string => {
  let i = names.length
  while (names.includes(`r${i}`)) i++
  return `r${i}`
}

const printResponseMessage = ({ wantsJson, print }: CtlContext, { message }: { message: string }): void =>
  print(wantsJson ? JSON.stringify({ message }) : message)

async function promoteMembers(context: CtlContext, ...names: string[]): Promise<undefined> {
  printResponseMessage(context, await context.client.promoteMembers({ members: names }))
}

async function demoteMembers(context: CtlContext, ...names: string[]): Promise<undefined> {
  printResponseMessage(context, await context.client.demoteMembers({ members: names }))
}

async function removeMember(context: CtlContext, name: string): Promise<undefined> {
  printResponseMessage(context, await context.client.removeMember({ member: name }))
}

async function transferLeadership(context: CtlContext, name = ''): Promise<undefined> {
  printResponseMessage(context, await context.client.transferLeadership({ member: name }))
}

async function printEvents({ client, wantsJson, options, print }: CtlContext): Promise<undefined> {
  for await (const event of client.events({ follow: options.watch === true }))
    print(wantsJson ? formatProtoJson('event', event, false) : formatEvent(event))
}

/** Formats an event as `2026-01-31 12:00:00.123  term 4  leader: r1, ID 2`. */
const formatEvent = ({
  at,
  kind,
  term,
  memberId,
  memberName,
  memberNumber,
  detail,
}: EventsResponse): string => {
  const idSuffix = memberNumber === 0 ? '' : `, ID ${memberNumber}`
  const memberText = memberId === 0n ? '' : `: ${memberName}${idSuffix}`
  const time = at.replace('T', ' ').replace('Z', '')
  return `${time}  term ${String(term).padEnd(4)}  ${kind}${memberText}${detail === '' ? '' : ` (${detail})`}`
}

const LINK_CUT_DIRECTIONS: Readonly<Record<string, Cut>> = { out: Cut.OUT, in: Cut.IN, both: Cut.BOTH }

/**
 * Injects a fault. Examples: `fault r1 --cut both --for 10s`, `fault r1 --heal`, `fault --pause --for 10s`.
 */
async function injectFault(context: CtlContext, member?: string): Promise<undefined> {
  const { client, wantsJson, options, print } = context
  const isLocalFault = options.pause === true || options.slowDisk !== undefined
  if (isLocalFault === (member !== undefined))
    throw new UsageError('fault needs either a member, or --pause or --slow-disk for this replica')
  if (member === undefined) return await injectLocalFault(context)
  const cut = options.cut === undefined ? Cut.UNSPECIFIED : LINK_CUT_DIRECTIONS[String(options.cut)]
  if (cut === undefined)
    throw new UsageError(
      `--cut ${options.cut}: expected out, in or both${formatSuggestion(String(options.cut), Object.keys(LINK_CUT_DIRECTIONS))}`,
    )
  const durationMs = options.heal === true ? 0 : parseDurationMs('--for', options.for ?? '10s')
  const delayMs = options.delay === undefined ? 0 : parseDurationMs('--delay', options.delay)
  const loss = Number(options.loss ?? 0)
  if (!(loss >= 0 && loss <= 1))
    throw new UsageError(`--loss ${options.loss}: expected a fraction from 0 to 1`)
  await client.injectFault({ member, cut, delayMs, loss, durationMs })
  if (wantsJson) print('{}')
  else
    print(
      durationMs === 0
        ? `fault on the link to ${member} removed`
        : `fault injected for ${durationMs / 1000} s`,
    )
}

async function injectLocalFault({ client, wantsJson, options, print }: CtlContext): Promise<undefined> {
  const durationMs = options.heal === true ? 0 : parseDurationMs('--for', options.for ?? '10s')
  const slow = options.slowDisk !== undefined
  if (slow && options.pause === true) throw new UsageError('--pause and --slow-disk cannot be combined')
  const delayMs = slow ? parseDurationMs('--slow-disk', options.slowDisk) : 0
  await client.injectFault({ own: slow ? OwnFault.SLOW_DISK : OwnFault.PAUSE, delayMs, durationMs })
  print(wantsJson ? '{}' : durationMs === 0 ? 'fault removed' : `fault injected for ${durationMs / 1000} s`)
}

function parseDurationMs(flag: string, provided: unknown): number {
  const ms = parseMilliseconds(String(provided))
  if (ms === null || !Number.isInteger(ms))
    throw new UsageError(`${flag} ${provided}: expected a duration such as 200ms or 10s`)
  return ms
}
