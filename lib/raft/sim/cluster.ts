// Test cluster for the data-driven cases in testdata/*.txt. Each node is a group in one instance with an
// in-memory disk, and the test commands control message delivery. All randomness comes from one seed. Not
// part of the published package.
import { type Case, integerOption, integersOption } from '@skep/testing/datadriven.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type Core, type CoreOptions, loadCore, RaftPanic } from '../core.ts'
import { confChangeOf, MESSAGE_TYPES, MSG_SNAP, messageInfo } from '../message.ts'
import type {
  ConfChangeStep,
  ConfState,
  Entry,
  GroupOptions,
  HardState,
  Ready,
  Result,
  Snapshot,
} from '../types.ts'

const EMPTY_CONF_STATE: ConfState = {
  voters: [],
  learners: [],
  votersOutgoing: [],
  learnersNext: [],
  autoLeave: false,
}
const MAX_SETTLE_ROUNDS = 1000

type Disk = {
  hardState: HardState | null
  snapshot: Snapshot | null
  /** May include entries older than the snapshot, until the log is compacted. */
  entries: Entry[]
  compacted: { index: number; term: number } | null
}

type Node = {
  readonly id: number
  handle: number
  disk: Disk
  applied: number
  confState: ConfState
  /** The state machine: the first 8 characters of each applied entry, concatenated. */
  appliedText: string
  /** True if the node provides `readEntries`. `reads` counts the calls to it. */
  readBack: boolean
  reads: number
}

type SentMessage = {
  readonly from: number
  readonly to: number
  readonly type: number
  readonly data: Uint8Array
}

export type Cluster = { readonly core: Core; readonly run: (c: Case) => string }

export async function makeCluster(seed: number, options: CoreOptions = {}): Promise<Cluster> {
  let time = 0
  const rng = new Random(seed)
  const core = await loadCore({
    random: () => rng.nextFraction(),
    now: () => (time += 0.001),
    reserveBytes: 0,
    ...options,
  })
  const cluster: ClusterState = { core, nodes: new Map(), network: [], isolated: new Set(), limits: {} }
  return { core, run: (c) => runCommand(cluster, c) }
}

type ClusterState = {
  readonly core: Core
  readonly nodes: Map<number, Node>
  network: SentMessage[]
  readonly isolated: Set<number>
  limits: Partial<GroupOptions>
}

function quoteBytesAsText(data: Uint8Array): string {
  return JSON.stringify(new TextDecoder().decode(data))
}

function formatResult(r: Result): string {
  return r.ok ? 'ok' : `${r.code}: ${r.message}`
}

function getNode(w: ClusterState, id: number): Node {
  const n = w.nodes.get(id)
  if (n === undefined) throw new Error(`unknown node ${id}`)
  return n
}

/** Starts a node from its disk. Entries after the snapshot are applied again. */
function startNode(w: ClusterState, n: Node, kept = Number.POSITIVE_INFINITY): void {
  const { disk } = n
  n.applied = disk.snapshot?.index ?? 0
  n.confState = disk.snapshot?.confState ?? EMPTY_CONF_STATE
  n.appliedText = new TextDecoder().decode(disk.snapshot?.data)
  const readEntries = (from: number, to: number): Entry[] => {
    n.reads++
    return disk.entries.filter((e) => e.index >= from && e.index < to)
  }
  n.handle = w.core.create({
    id: n.id,
    electionTicks: 10,
    heartbeatTicks: 1,
    maxSizePerMessageBytes: 1 << 20,
    maxUncommittedBytes: 1 << 20,
    maxInflightMessages: 16,
    maxInflightBytes: 1 << 20,
    ...w.limits,
    hardState: disk.hardState,
    snapshot: disk.snapshot,
    entries: disk.entries.slice(-kept),
    applied: n.applied,
    ...(disk.compacted === null ? {} : { compacted: disk.compacted }),
    ...(n.readBack ? { readEntries } : {}),
  })
}

function emptyNode(id: number, snapshot: Snapshot | null, readBack: boolean): Node {
  return {
    id,
    handle: 0,
    disk: { hardState: null, snapshot, entries: [], compacted: null },
    applied: 0,
    confState: EMPTY_CONF_STATE,
    appliedText: '',
    readBack,
    reads: 0,
  }
}

function describeReady(n: Node, r: Ready): string[] {
  const lines: string[] = []
  const { hardState: hs, snapshot } = r
  if (hs !== null) lines.push(`hard state term=${hs.term} vote=${hs.vote} commit=${hs.commit}`)
  if (snapshot !== null)
    lines.push(`install ${snapshot.index}/${snapshot.term} ${describeConf(snapshot.confState)}`)
  for (const e of r.entries) lines.push(`append ${describeEntry(e)}`)
  for (const m of r.messages) lines.push(`send ${describeMessage(m.data)}${m.early ? ' early' : ''}`)
  for (const e of r.committed) lines.push(`apply ${describeEntry(e)}`)
  for (const s of r.readStates) lines.push(`read ${quoteBytesAsText(s.context)} at ${s.index}`)
  const sync = r.mustSync ? ' (sync)' : ''
  return [`ready ${n.id}${sync}${lines.length === 0 ? ' nothing' : ''}`, ...lines.map((line) => `  ${line}`)]
}

function describeEntry(e: Entry): string {
  const at = `${e.index}/${e.term}`
  if (e.type === 0) return `${at} ${e.data.length > 64 ? `${e.data.length} bytes` : quoteBytesAsText(e.data)}`
  const change = confChangeOf(e)!
  const steps = change.steps.map((s) => `${s.type} ${s.id}`).join(', ')
  return `${at} ${steps === '' ? 'leave joint' : steps} ${change.transition} ${quoteBytesAsText(change.context)}`
}

function describeMessage(data: Uint8Array): string {
  const m = messageInfo(data)!
  const parts = [`${m.from}->${m.to} ${MESSAGE_TYPES[m.type]} term=${m.term} ${m.index}/${m.logTerm}`]
  if (m.commit > 0) parts.push(`commit=${m.commit}`)
  if (m.entries > 0) parts.push(`entries=${m.entries}`)
  if (m.reject) parts.push(`reject hint=${m.rejectHint}`)
  if (m.snapshot !== null)
    parts.push(`snapshot ${m.snapshot.index}/${m.snapshot.term} ${quoteBytesAsText(m.snapshot.data)}`)
  return parts.join(' ')
}

function describeConf(cs: ConfState): string {
  const parts = [`voters=(${cs.voters})`]
  if (cs.learners.length > 0) parts.push(`learners=(${cs.learners})`)
  if (cs.votersOutgoing.length > 0) parts.push(`outgoing=(${cs.votersOutgoing})`)
  if (cs.learnersNext.length > 0) parts.push(`next=(${cs.learnersNext})`)
  if (cs.autoLeave) parts.push('auto-leave')
  return parts.join(' ')
}

function persistReady(n: Node, r: Ready): void {
  const { disk } = n
  if (r.hardState !== null) disk.hardState = r.hardState
  if (r.snapshot !== null) {
    disk.snapshot = { ...r.snapshot, data: r.snapshot.data.slice() }
    disk.entries = []
    disk.compacted = null
    n.applied = r.snapshot.index
    n.confState = r.snapshot.confState
    n.appliedText = new TextDecoder().decode(r.snapshot.data)
  }
  const first = r.entries[0]
  if (first !== undefined) disk.entries = disk.entries.filter((e) => e.index < first.index)
  for (const e of r.entries) disk.entries.push({ ...e, data: e.data.slice() })
}

/** Processes one Ready: persist, send, apply, advance. Returns false if there was none. */
function processReady(w: ClusterState, n: Node, lines: string[]): boolean {
  const r = w.core.ready(n.handle)
  if (r === null) return false
  lines.push(...describeReady(n, r))
  persistReady(n, r)
  for (const m of r.messages) w.network.push({ from: n.id, to: m.to, type: m.type, data: m.data.slice() })
  const committed = r.committed.map((e) => ({ ...e, data: e.data.slice() }))
  for (const e of committed) {
    n.applied = e.index
    if (e.type !== 0) {
      n.confState = w.core.applyConfChange(n.handle, e)
      lines.push(`  now ${describeConf(n.confState)}`)
    } else n.appliedText += new TextDecoder().decode(e.data).slice(0, 8)
  }
  w.core.advance(n.handle)
  return true
}

/** Delivers the queued messages. Drops those from or to partitioned nodes, and those to unknown nodes. */
function deliverMessages(
  w: ClusterState,
  lines: string[],
  only: (m: SentMessage) => boolean = () => true,
): void {
  const waiting = w.network
  w.network = waiting.filter((m) => !only(m))
  for (const m of waiting.filter(only)) {
    const lost = w.isolated.has(m.from) || w.isolated.has(m.to) || !w.nodes.has(m.to)
    if (!lost) {
      const r = w.core.step(getNode(w, m.to).handle, m.data)
      if (!r.ok) lines.push(`${m.from}->${m.to} ${MESSAGE_TYPES[m.type]} refused: ${formatResult(r)}`)
    }
    if (m.type === MSG_SNAP) w.core.reportSnapshot(getNode(w, m.from).handle, m.to, !lost)
  }
}

function runUntilIdle(w: ClusterState, only: number[]): string[] {
  const lines: string[] = []
  for (let round = 0; ; round++) {
    if (round === MAX_SETTLE_ROUNDS) throw new Error(`the cluster did not become idle within ${round} rounds`)
    let busy = false
    for (const n of w.nodes.values()) {
      if (only.length === 0 || only.includes(n.id)) while (processReady(w, n, lines)) busy = true
    }
    busy ||= w.network.length > 0
    deliverMessages(w, lines)
    if (!busy) return lines
  }
}

function formatNodeStatus(w: ClusterState, n: Node): string {
  const s = w.core.status(n.handle)
  const parts = [
    `${n.id} ${s.role} term=${s.term} vote=${s.vote} leader=${s.leader} commit=${s.commit} applied=${s.applied}`,
  ]
  parts.push(`log=${s.firstIndex}-${s.lastIndex}`)
  if (s.snapshotIndex > 0) parts.push(`snapshot=${s.snapshotIndex}`)
  if (s.snapshotWanted) parts.push('wants a newer snapshot')
  if (s.transferee > 0) parts.push(`transferee=${s.transferee}`)
  return `${parts.join(' ')} ${JSON.stringify(n.appliedText)}`
}

function parseConfChangeSteps(words: readonly string[]): ConfChangeStep[] {
  const types = { v: 'add-voter', l: 'add-learner', r: 'remove' } as const
  return words.map((word) => ({ type: types[word[0] as 'v' | 'l' | 'r'], id: Number(word.slice(1)) }))
}

/** Commands whose first argument is a node ID. */
const nodeCommands: Record<string, (w: ClusterState, n: Node, c: Case) => string> = {
  campaign: (w, n) => formatResult(w.core.campaign(n.handle)),
  tick: (w, n, c) => {
    for (let i = integerOption(c, 'n', 1); i > 0; i--) w.core.tick(n.handle)
    return ''
  },
  propose: (w, n, c) => {
    const size = integerOption(c, 'size', 0)
    return formatResult(w.core.propose(n.handle, new TextEncoder().encode(c.args[1] ?? 'x'.repeat(size))))
  },
  conf: (w, n, c) => {
    const transition = c.options.get('transition') as 'auto' | undefined
    const context = new TextEncoder().encode(c.options.get('context') ?? '')
    const change = {
      steps: parseConfChangeSteps(c.args.slice(1)),
      transition: transition ?? 'auto',
      context,
    } as const
    return formatResult(w.core.proposeConfChange(n.handle, change))
  },
  ready: (w, n) => {
    const lines: string[] = []
    return processReady(w, n, lines) ? lines.join('\n') : 'nothing'
  },
  deliver: (w, n) => {
    const lines: string[] = []
    deliverMessages(w, lines, (m) => m.to === n.id)
    return lines.join('\n')
  },
  progress: (w, n) =>
    w.core
      .progress(n.handle)
      .map(({ id, match, next, state, recentActive, isLearner, pendingSnapshot }) =>
        [
          `${id} match=${match} next=${next} ${state}${recentActive ? '' : ' inactive'}`,
          `${isLearner ? ' learner' : ''}${pendingSnapshot > 0 ? ` pending=${pendingSnapshot}` : ''}`,
        ].join(''),
      )
      .join('\n'),
  conf_state: (w, n) => describeConf(w.core.confState(n.handle)),
  snapshot: (w, n) => {
    const data = new TextEncoder().encode(n.appliedText)
    const r = w.core.createSnapshot(n.handle, n.applied, n.confState, data)
    const term = n.disk.entries.find((e) => e.index === n.applied)?.term ?? 0
    const first = n.disk.snapshot
    if (r.ok) {
      n.disk.compacted ??= first && { index: first.index, term: first.term }
      n.disk.snapshot = { index: n.applied, term, confState: n.confState, data }
    }
    return formatResult(r)
  },
  compact: (w, n, c) => {
    const index = integerOption(c, 'to')
    const r = w.core.compact(n.handle, index)
    const gone = n.disk.entries.find((e) => e.index === index)
    if (r.ok && gone !== undefined) {
      n.disk.compacted = { index, term: gone.term }
      n.disk.entries = n.disk.entries.filter((e) => e.index > index)
    }
    return formatResult(r)
  },
  transfer: (w, n, c) => {
    w.core.transferLeadership(n.handle, integerOption(c, 'to'))
    return ''
  },
  forget_leader: (w, n) => {
    w.core.forgetLeader(n.handle)
    return ''
  },
  read: (w, n, c) => {
    w.core.readIndex(n.handle, new TextEncoder().encode(c.args[1]))
    return ''
  },
  restart: (w, n, c) => {
    w.core.destroy(n.handle)
    startNode(w, n, integerOption(c, 'kept', Number.MAX_SAFE_INTEGER))
    return formatNodeStatus(w, n)
  },
  // Restarts the node with an empty disk, without informing the other nodes.
  lose: (w, n) => {
    w.core.destroy(n.handle)
    n.disk = emptyNode(n.id, null, false).disk
    startNode(w, n)
    return formatNodeStatus(w, n)
  },
  damage: (_w, n, c) => {
    const from = integerOption(c, 'from')
    n.disk.entries = n.disk.entries.filter((e) => e.index < from)
    return ''
  },
  reads: (_w, n) => String(n.reads),
}

const clusterCommands: Record<string, (w: ClusterState, c: Case) => string> = {
  cluster: (w, c) => {
    const confState = {
      ...EMPTY_CONF_STATE,
      voters: integersOption(c, 'voters'),
      learners: integersOption(c, 'learners'),
    }
    const limits: Record<string, number> = {}
    for (const key of ['maxUncommittedBytes', 'keepBytes', 'maxSizePerMessageBytes', 'maxInflightBytes']) {
      if (c.options.has(key)) limits[key] = integerOption(c, key)
    }
    w.limits = limits
    for (const id of [...confState.voters, ...confState.learners]) {
      const n = emptyNode(
        id,
        { index: 1, term: 1, confState, data: new Uint8Array() },
        c.args.includes('readback'),
      )
      w.nodes.set(id, n)
      startNode(w, n)
    }
    return 'ok'
  },
  // Adds nodes with no state, which wait for a leader to contact them.
  add: (w, c) => {
    for (const word of c.args) {
      const n = emptyNode(Number(word), null, false)
      w.nodes.set(n.id, n)
      startNode(w, n)
    }
    return 'ok'
  },
  cut: (w, c) => {
    for (const word of c.args) w.isolated.add(Number(word))
    return ''
  },
  heal: (w) => {
    w.isolated.clear()
    return ''
  },
  settle: (w, c) => {
    const lines = runUntilIdle(w, integersOption(c, 'only'))
    return c.args.includes('quietly') ? '' : lines.join('\n')
  },
  tick_all: (w, c) => {
    const lines: string[] = []
    for (let i = integerOption(c, 'n', 1); i > 0; i--) {
      for (const n of w.nodes.values()) w.core.tick(n.handle)
      lines.push(...runUntilIdle(w, []))
    }
    return c.args.includes('quietly') ? '' : lines.join('\n')
  },
  drop: (w) => {
    const lines = w.network.map((m) => describeMessage(m.data))
    w.network = []
    return lines.join('\n')
  },
  status: (w) => [...w.nodes.values()].map((n) => formatNodeStatus(w, n)).join('\n'),
  elect: (w, c) => {
    w.core.campaign(getNode(w, Number(c.args[0])).handle)
    runUntilIdle(w, [])
    return formatNodeStatus(w, getNode(w, Number(c.args[0])))
  },
}

function runCommand(w: ClusterState, c: Case): string {
  try {
    const clusterCommand = clusterCommands[c.command]
    if (clusterCommand !== undefined) return clusterCommand(w, c)
    const command = nodeCommands[c.command]
    if (command === undefined) throw new Error(`${c.location}: unknown command ${c.command}`)
    return command(w, getNode(w, Number(c.args[0])), c)
  } catch (e) {
    if (e instanceof RaftPanic) return `panic: ${e.message}`
    if (e instanceof Error && e.name === 'RaftError') return `error: ${e.message}`
    throw e
  }
}
