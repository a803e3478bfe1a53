// JavaScript binding for etcd's Raft library (go.etcd.io/raft/v3, RawNode). One instance hosts many groups,
// each of which consumes messages and produces Ready batches. The core does no I/O: the caller provides
// storage, network and clock. After a panic, every call throws.
import type { Core, CoreOptions } from './api.ts'
import { compileCore } from './artifact.ts'
import { RaftError } from './errors.ts'
import { type Instance, startInstance } from './instance.ts'
import {
  ERROR_CODES,
  makeWriter,
  putConfChange,
  putOptions,
  putSnapshotDescriptor,
  readConfState,
  readProgress,
  readReady,
  type Writer,
} from './layout.ts'
import type { RaftErrorCode, Result, Role } from './types.ts'

export type { Core, CoreOptions } from './api.ts'
export { RaftError, RaftPanic } from './errors.ts'
export type * from './types.ts'
export { ENTRY_CONF_CHANGE_V2, ENTRY_NORMAL } from './types.ts'

/**
 * Maximum size of a proposal or message, because an entry must fit in a frame and in memory. Larger proposals
 * are dropped and larger messages are rejected.
 */
export const MAX_INPUT_BYTES = 64 * 1024 * 1024
const DEFAULT_MEMORY_LIMIT_BYTES = 64 * 1024 * 1024
const ROLES: readonly Role[] = ['follower', 'candidate', 'leader', 'pre-candidate']
const OK: Result = { ok: true }

/** Creates an instance. The first call in a thread takes about 50 ms. */
export async function loadCore(options: CoreOptions = {}): Promise<Core> {
  const limit = options.memoryLimitBytes ?? DEFAULT_MEMORY_LIMIT_BYTES
  const environment = {
    random: options.random ?? createSecureRandom(),
    now: options.now ?? ((): number => performance.now()),
  }
  const instance = startInstance(await compileCore(), environment, options.reserveBytes ?? limit)
  // Collect whenever the heap has doubled (GOGC=100), and more often near the limit. The memory is reserved
  // in advance, because growing it is expensive for the host, but only the pages that Go uses become
  // resident.
  instance.call('collect_by', 100, limit)
  const binding = bindInstance(instance)
  const core: Core = {
    ...createGroupMethods(binding),
    ...createLogMethods(binding),
    ...createReadyMethods(binding),
    ...createLeaderMethods(binding),
    ...createStatusMethods(binding),
    warmUp: (proposals = 3) => warmUp(core, proposals),
  }
  return core
}

function createSecureRandom(): () => number {
  const pool = new Uint32Array(256)
  let left = 0
  return () => {
    if (left === 0) {
      crypto.getRandomValues(pool)
      left = pool.length
    }
    return pool[--left]! / 2 ** 32
  }
}

/** An instance with the marshaling and error helpers that the calls below share. */
type Binding = Instance & {
  readonly liveHandles: Set<number>
  /** Returns `handle`, or throws if no group has it. The Go code would panic on an unknown handle. */
  readonly checkHandle: (handle: number) => number
  readonly result: (code: number) => Result
  readonly lastError: () => string
  readonly writeInput: (area: 'input' | 'fresh', data: Uint8Array) => void
  readonly encodeInput: (write: (w: Writer) => void) => void
  /**
   * Returns the address of the last call's output. Call it before `linear()`, because any call may grow the
   * memory.
   */
  readonly output: () => number
  readonly outputNumber: (k: number) => number
}

function bindInstance(instance: Instance): Binding {
  const { call, linear } = instance
  const liveHandles = new Set<number>()
  const numbersAt = call('output_numbers') >>> 0
  const output = (): number => call('output') >>> 0
  const lastError = (): string => {
    const n = call('failure')
    const at = output()
    return new TextDecoder().decode(linear().bytes.subarray(at, at + n))
  }
  const writeInput = (area: 'input' | 'fresh', data: Uint8Array): void => {
    const at = call(area, data.length) >>> 0
    linear().bytes.set(data, at)
  }
  return {
    ...instance,
    liveHandles,
    output,
    lastError,
    writeInput,
    checkHandle: (handle) => {
      if (!liveHandles.has(handle))
        throw new RaftError('bad-config', `no Raft group has the handle ${handle}`)
      return handle
    },
    result: (code) => (code === 0 ? OK : { ok: false, code: ERROR_CODES[code]!, message: lastError() }),
    encodeInput: (write) => {
      const w = makeWriter()
      write(w)
      writeInput('input', w.bytes.subarray(0, w.length))
    },
    outputNumber: (k) => linear().view.getFloat64(numbersAt + 8 * k, true),
  }
}

function createGroupMethods({
  call,
  checkHandle,
  result,
  encodeInput,
  liveHandles,
  readers,
  lastError,
}: Binding) {
  let last = 0
  return {
    create: (options) => {
      encodeInput((w) => putOptions(w, options))
      // The core may read old entries before it returns the handle. Handles count up from 1, so the next one
      // is known.
      if (options.readEntries !== undefined) readers.set(last + 1, options.readEntries)
      const handle = call('create')
      if (handle === 0) {
        readers.delete(last + 1)
        throw new RaftError('bad-config', lastError())
      }
      last = handle
      liveHandles.add(handle)
      return handle
    },
    destroy: (handle) => {
      call('destroy', checkHandle(handle))
      liveHandles.delete(handle)
      readers.delete(handle)
    },
    tick: (handle) => void call('tick', checkHandle(handle)),
    campaign: (handle) => result(call('campaign', checkHandle(handle))),
  } satisfies Partial<Core>
}

function inputTooLargeResult(code: RaftErrorCode, data: Uint8Array): Result {
  return {
    ok: false,
    code,
    message: `the input of ${data.length} bytes exceeds the maximum of ${MAX_INPUT_BYTES} bytes`,
  }
}

function createLogMethods({ call, checkHandle, result, writeInput, encodeInput, output, linear }: Binding) {
  return {
    propose: (handle, data) => {
      if (data.length > MAX_INPUT_BYTES) return inputTooLargeResult('proposal-dropped', data)
      checkHandle(handle)
      writeInput('fresh', data)
      return result(call('propose', handle))
    },
    proposeConfChange: (handle, change) => {
      checkHandle(handle)
      encodeInput((w) => putConfChange(w, change))
      return result(call('propose_conf_change', handle))
    },
    applyConfChange: (handle, entry) => {
      if (entry.type === 0)
        throw new RaftError('bad-message', `entry ${entry.index} is not a configuration change`)
      checkHandle(handle)
      // Copy first: the data may be a view of the memory that it is written to.
      writeInput('input', entry.data.slice())
      const outcome = result(call('apply_conf_change', handle, entry.type, entry.index))
      if (!outcome.ok) throw new RaftError(outcome.code, outcome.message)
      const at = output()
      return readConfState(linear(), at)
    },
    step: (handle, message) => {
      if (message.length > MAX_INPUT_BYTES) return inputTooLargeResult('bad-message', message)
      checkHandle(handle)
      writeInput('input', message)
      return result(call('step', handle))
    },
    compact: (handle, index) => result(call('compact', checkHandle(handle), index)),
    createSnapshot: (handle, index, confState, descriptor) => {
      checkHandle(handle)
      encodeInput((w) => putSnapshotDescriptor(w, confState, descriptor))
      return result(call('create_snapshot', handle, index))
    },
  } satisfies Partial<Core>
}

function createReadyMethods({ call, checkHandle, output, linear }: Binding) {
  return {
    ready: (handle) => {
      // The last argument makes the core encode the messages.
      if (call('ready', checkHandle(handle)) === 0) return null
      const at = output()
      return readReady(linear(), at)
    },
    advance: (handle) => void call('advance', checkHandle(handle)),
  } satisfies Partial<Core>
}

function createLeaderMethods({ call, checkHandle, writeInput }: Binding) {
  return {
    transferLeadership: (handle, to) => void call('transfer_leadership', checkHandle(handle), to),
    forgetLeader: (handle) => void call('forget_leader', checkHandle(handle)),
    readIndex: (handle, context) => {
      checkHandle(handle)
      writeInput('fresh', context)
      call('read_index', handle)
    },
    reportSnapshot: (handle, id, ok) => void call('report_snapshot', checkHandle(handle), id, ok ? 1 : 0),
  } satisfies Partial<Core>
}

function createStatusMethods({ call, checkHandle, output, linear, outputNumber }: Binding) {
  const size = (): number => linear().buffer.byteLength
  return {
    status: (handle) => {
      call('status', checkHandle(handle))
      return {
        id: outputNumber(0),
        role: ROLES[outputNumber(1)]!,
        term: outputNumber(2),
        vote: outputNumber(3),
        leader: outputNumber(4),
        commit: outputNumber(5),
        applied: outputNumber(6),
        transferee: outputNumber(7),
        firstIndex: outputNumber(8),
        lastIndex: outputNumber(9),
        snapshotIndex: outputNumber(10),
        snapshotWanted: outputNumber(11) !== 0,
      }
    },
    progress: (handle) => {
      call('progress', checkHandle(handle))
      const at = output()
      return readProgress(linear(), at)
    },
    confState: (handle) => {
      call('conf_state', checkHandle(handle))
      const at = output()
      return readConfState(linear(), at)
    },
    size,
    memory: () => {
      call('memory_stats')
      return {
        linear: size(),
        heap: outputNumber(0),
        allocatedInTotal: outputNumber(5),
      }
    },
  } satisfies Partial<Core>
}

function warmUp(core: Core, proposals: number): void {
  const confState = { voters: [1], learners: [], votersOutgoing: [], learnersNext: [], autoLeave: false }
  const handle = core.create({
    id: 1,
    electionTicks: 10,
    heartbeatTicks: 1,
    maxSizePerMessageBytes: 1 << 16,
    maxUncommittedBytes: 1 << 20,
    maxInflightMessages: 16,
    maxInflightBytes: 1 << 20,
    hardState: null,
    snapshot: { index: 1, term: 1, confState, data: new Uint8Array() },
    entries: [],
    applied: 1,
    keepBytes: 1 << 16,
  })
  const drain = (): void => {
    while (core.ready(handle) !== null) core.advance(handle)
  }
  core.campaign(handle)
  drain()
  const data = new Uint8Array(256)
  for (let i = 0; i < proposals; i++) {
    core.propose(handle, data)
    drain()
  }
  core.destroy(handle)
}
