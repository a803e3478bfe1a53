// An in-kernel packet generator. Its frames reach the far end of a veth pair as they would from a NIC: in a
// page, without a socket buffer. This process writes one frame to a feeder device, and the eBPF programs of
// programs.ts turn it into a burst. Requires Linux 6.6. It deliberately shares no bpf(2) code with the
// tracker.

import { readFileSync } from 'node:fs'
import { getSystemErrorName } from 'node:util'
import { type Calls, openCalls } from '../../generator/mmsg.ts'
import { BURST, copier, counter, FRAME_BYTES, STATE, type State, writer } from './programs.ts'
import type { VethPair } from './veth.ts'

const [SYS_BPF, SYS_WRITE] = process.arch === 'x64' ? [321, 1] : [280, 64]
const COMMANDS = { map: 0, lookup: 1, update: 2, program: 5, updateAll: 26, link: 28 }
const [ARRAY, DEVMAP] = [2, 14]
/** eBPF program types. The next line has the attach types. */
const [SCHED_CLS, XDP] = [3, 6]
const [AT_DEVMAP, AT_XDP, AT_INGRESS] = [33, 37, 46]
const [AF_PACKET, SOCK_RAW] = [17, 3]
const ATTRIBUTE_BYTES = 160
/** Maximum number of bursts that a delayed sender catches up on. A veth queue holds 256 frames. */
const MAX_CATCH_UP_BURSTS = 2

type Block = ReturnType<Calls['block']>

export type Pace = {
  /** No burst starts while this many frames have been sent since the last one that got a response. */
  readonly window: number
  readonly perSecond: number
}

const indexOf = (device: string): number => Number(readFileSync(`/sys/class/net/${device}/ifindex`, 'utf8'))

/** The packet generator. Its maps and programs stay loaded until the process exits. */
export class FrameGenerator {
  private readonly calls = openCalls()!
  private readonly attributes = this.calls.block(ATTRIBUTE_BYTES)
  private readonly shared = this.calls.block(STATE.length * 8)
  private readonly keys: Block
  private readonly frames: Block
  private readonly state: number
  private readonly table: number
  private readonly socket: number

  /** Creates a table of `count` frames. Responses are counted on UDP port `port`. */
  constructor({ client, feeder }: VethPair, port: number, count: number) {
    const veth = indexOf(client.device)
    this.keys = this.calls.block(count * 4)
    for (let i = 0; i < count; i++) this.keys.words[i] = i
    this.frames = this.calls.block(count * FRAME_BYTES)
    this.state = this.bpf('map', [ARRAY, 4, STATE.length * 8, 1])
    this.table = this.bpf('map', [ARRAY, 4, FRAME_BYTES, count])
    const devices = this.bpf('map', [DEVMAP, 4, 8, BURST])
    const [key, value, address] = [this.calls.block(4), this.calls.block(8), this.calls.block(20)]
    value.words.set([veth, this.program(XDP, AT_DEVMAP, writer(this.state, this.table, count))])
    for (let i = 0; i < BURST; i++) {
      key.words[0] = i
      this.bpf('update', [devices, 0, key, value])
    }
    this.bpf('link', [this.program(XDP, AT_XDP, copier(devices)), indexOf(feeder[1]), AT_XDP])
    this.bpf('link', [this.program(SCHED_CLS, AT_INGRESS, counter(this.state, port)), veth, AT_INGRESS])
    this.socket = this.check('socket', this.calls.libc.socket(AF_PACKET, SOCK_RAW, 0))
    address.words.set([AF_PACKET, indexOf(feeder[0])])
    this.check('bind', this.calls.libc.bind(this.socket, address.pointer, address.bytes.length))
  }

  /**
   * Fills the table. `write` must lay out all frames consecutively, each with its index as the transaction
   * ID.
   */
  fill(write: (frames: Uint8Array) => void): void {
    write(this.frames.bytes)
    this.bpf('updateAll', [0, 0, 0, 0, this.keys, this.frames, this.keys.words.length, this.table])
  }

  /** Resets the counters and sends for `ms`, starting at frame `first`. Blocks the thread. */
  send({ window, perSecond }: Pace, first: number, ms: number): void {
    const { shared, calls } = this
    const count = this.keys.words.length
    shared.words.fill(0)
    shared.words[STATE.indexOf('first') * 2] = first
    shared.words[STATE.indexOf('last') * 2] = (first + count - 1) % count
    this.bpf('update', [this.state, 0, this.keys, shared])
    const gapMs = (BURST * 1000) / perSecond
    const startedAt = performance.now()
    let [due, sent, waiting] = [startedAt, 0, 0]
    for (let now = startedAt; now < startedAt + ms; now = performance.now()) {
      // Use table positions instead of counts, or every lost frame would shrink the window permanently.
      if (waiting >= window) waiting = (first + sent + count - 1 - this.counted().last) % count
      else if (now >= due) {
        this.check('write', calls.libc.syscall(SYS_WRITE, this.socket, this.frames.pointer, FRAME_BYTES))
        sent += BURST
        waiting += BURST
        due = Math.max(due, now - MAX_CATCH_UP_BURSTS * gapMs) + gapMs
      }
    }
  }

  /** Returns the counters since the start of the last `send`. */
  counted(): State {
    this.bpf('lookup', [this.state, 0, this.keys, this.shared])
    const entries = STATE.map((name, i) => [name, Number(this.shared.view.getBigUint64(i * 8, true))])
    return Object.fromEntries(entries) as State
  }

  private program(type: number, at: number, code: Uint8Array): number {
    const [instructions, license] = [this.calls.block(code.length), this.calls.block(16)]
    instructions.bytes.set(code)
    license.bytes.set(Buffer.from('Dual MIT/GPL'))
    return this.bpf('program', [
      type,
      code.length / 8,
      instructions,
      license,
      ...new Array<number>(11).fill(0),
      at,
    ])
  }

  /** Calls bpf(2). `fields` fill union bpf_attr: a number takes 32 bits, and a block's address 64 bits. */
  private bpf(command: keyof typeof COMMANDS, fields: readonly (number | Block)[]): number {
    const { attributes, calls } = this
    const words = fields.flatMap((field) =>
      typeof field === 'number'
        ? [field]
        : [Number(field.address & 0xffffffffn), Number(field.address >> 32n)],
    )
    attributes.words.fill(0).set(words)
    const result = calls.libc.syscall(SYS_BPF, COMMANDS[command], attributes.pointer, ATTRIBUTE_BYTES)
    return this.check(`bpf (${command})`, result)
  }

  private check(step: string, result: number): number {
    if (result >= 0) return result
    throw new Error(
      `in-kernel packet generator: ${step} failed with ${getSystemErrorName(-this.calls.errno())}`,
    )
  }
}
