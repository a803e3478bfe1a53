// An in-kernel packet generator. Its frames reach the far end of a veth pair as they would from a NIC: in a
// page, without a socket buffer. This process writes one frame to a feeder device, and the eBPF programs of
// programs.ts turn it into a burst. Requires Linux 6.6. It deliberately shares no bpf(2) code with the
// tracker.

import { readFileSync } from 'node:fs'
import { getSystemErrorName } from 'node:util'
import { loadSystemCalls, type SystemCalls } from '../../generator/mmsg.ts'
import {
  broadcastProgram,
  FRAME_BYTES,
  FRAMES_PER_BURST,
  frameWriterProgram,
  responseCounterProgram,
  SHARED_STATE_FIELDS,
  type SharedState,
} from './programs.ts'
import type { VethPair } from './veth.ts'

const [SYS_BPF, SYS_WRITE] = process.arch === 'x64' ? [321, 1] : [280, 64]
const BPF_COMMANDS = { map: 0, lookup: 1, update: 2, program: 5, updateAll: 26, link: 28 }
const [MAP_TYPE_ARRAY, MAP_TYPE_DEVMAP] = [2, 14]
/** eBPF program types. The next line has the attach types. */
const [SCHED_CLS, XDP] = [3, 6]
const [ATTACH_DEVMAP, ATTACH_XDP, ATTACH_INGRESS] = [33, 37, 46]
const [AF_PACKET, SOCK_RAW] = [17, 3]
const ATTRIBUTE_BYTES = 160
/** Maximum number of bursts that a delayed sender catches up on. A veth queue holds 256 frames. */
const MAX_CATCH_UP_BURSTS = 2

type NativeBuffer = ReturnType<SystemCalls['allocateBuffer']>

export type SendPacing = {
  /** No burst starts while this many frames have been sent since the last one that got a response. */
  readonly maxUnansweredFrames: number
  readonly framesPerSecond: number
}

const interfaceIndexOf = (device: string): number =>
  Number(readFileSync(`/sys/class/net/${device}/ifindex`, 'utf8'))

/** The packet generator. Its maps and programs stay loaded until the process exits. */
export class FrameGenerator {
  private readonly systemCalls = loadSystemCalls()!
  private readonly bpfAttributeBuffer = this.systemCalls.allocateBuffer(ATTRIBUTE_BYTES)
  private readonly stateBuffer = this.systemCalls.allocateBuffer(SHARED_STATE_FIELDS.length * 8)
  private readonly keyBuffer: NativeBuffer
  private readonly frames: NativeBuffer
  private readonly stateMapFd: number
  private readonly frameTableFd: number
  private readonly socketFd: number

  /** Creates a table of `count` frames. Responses are counted on UDP port `port`. */
  constructor({ client, packetGeneratorDevices }: VethPair, port: number, count: number) {
    const veth = interfaceIndexOf(client.device)
    this.keyBuffer = this.systemCalls.allocateBuffer(count * 4)
    for (let i = 0; i < count; i++) this.keyBuffer.words[i] = i
    this.frames = this.systemCalls.allocateBuffer(count * FRAME_BYTES)
    this.stateMapFd = this.bpf('map', [MAP_TYPE_ARRAY, 4, SHARED_STATE_FIELDS.length * 8, 1])
    this.frameTableFd = this.bpf('map', [MAP_TYPE_ARRAY, 4, FRAME_BYTES, count])
    const devices = this.bpf('map', [MAP_TYPE_DEVMAP, 4, 8, FRAMES_PER_BURST])
    const [key, value, address] = [
      this.systemCalls.allocateBuffer(4),
      this.systemCalls.allocateBuffer(8),
      this.systemCalls.allocateBuffer(20),
    ]
    value.words.set([
      veth,
      this.loadProgram(XDP, ATTACH_DEVMAP, frameWriterProgram(this.stateMapFd, this.frameTableFd, count)),
    ])
    for (let i = 0; i < FRAMES_PER_BURST; i++) {
      key.words[0] = i
      this.bpf('update', [devices, 0, key, value])
    }
    this.bpf('link', [
      this.loadProgram(XDP, ATTACH_XDP, broadcastProgram(devices)),
      interfaceIndexOf(packetGeneratorDevices[1]),
      ATTACH_XDP,
    ])
    this.bpf('link', [
      this.loadProgram(SCHED_CLS, ATTACH_INGRESS, responseCounterProgram(this.stateMapFd, port)),
      veth,
      ATTACH_INGRESS,
    ])
    this.socketFd = this.checkSyscallResult('socket', this.systemCalls.libc.socket(AF_PACKET, SOCK_RAW, 0))
    address.words.set([AF_PACKET, interfaceIndexOf(packetGeneratorDevices[0])])
    this.checkSyscallResult(
      'bind',
      this.systemCalls.libc.bind(this.socketFd, address.pointer, address.bytes.length),
    )
  }

  /**
   * Fills the table. `write` must lay out all frames consecutively, each with its index as the transaction
   * ID.
   */
  fillFrameTable(write: (frames: Uint8Array) => void): void {
    write(this.frames.bytes)
    this.bpf('updateAll', [
      0,
      0,
      0,
      0,
      this.keyBuffer,
      this.frames,
      this.keyBuffer.words.length,
      this.frameTableFd,
    ])
  }

  /** Resets the counters and sends for `ms`, starting at frame `first`. Blocks the thread. */
  send({ maxUnansweredFrames, framesPerSecond }: SendPacing, first: number, ms: number): void {
    const { stateBuffer, systemCalls } = this
    const count = this.keyBuffer.words.length
    stateBuffer.words.fill(0)
    stateBuffer.words[SHARED_STATE_FIELDS.indexOf('first') * 2] = first
    stateBuffer.words[SHARED_STATE_FIELDS.indexOf('last') * 2] = (first + count - 1) % count
    this.bpf('update', [this.stateMapFd, 0, this.keyBuffer, stateBuffer])
    const gapMs = (FRAMES_PER_BURST * 1000) / framesPerSecond
    const startedAt = performance.now()
    let [due, sent, waiting] = [startedAt, 0, 0]
    for (let now = startedAt; now < startedAt + ms; now = performance.now()) {
      // Use table positions instead of counts, or every lost frame would shrink the window permanently.
      if (waiting >= maxUnansweredFrames)
        waiting = (first + sent + count - 1 - this.readCounters().last) % count
      else if (now >= due) {
        this.checkSyscallResult(
          'write',
          systemCalls.libc.syscall(SYS_WRITE, this.socketFd, this.frames.pointer, FRAME_BYTES),
        )
        sent += FRAMES_PER_BURST
        waiting += FRAMES_PER_BURST
        due = Math.max(due, now - MAX_CATCH_UP_BURSTS * gapMs) + gapMs
      }
    }
  }

  /** Returns the counters since the start of the last `send`. */
  readCounters(): SharedState {
    this.bpf('lookup', [this.stateMapFd, 0, this.keyBuffer, this.stateBuffer])
    const entries = SHARED_STATE_FIELDS.map((name, i) => [
      name,
      Number(this.stateBuffer.view.getBigUint64(i * 8, true)),
    ])
    return Object.fromEntries(entries) as SharedState
  }

  private loadProgram(type: number, at: number, code: Uint8Array): number {
    const [instructions, license] = [
      this.systemCalls.allocateBuffer(code.length),
      this.systemCalls.allocateBuffer(16),
    ]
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
  private bpf(command: keyof typeof BPF_COMMANDS, fields: readonly (number | NativeBuffer)[]): number {
    const { bpfAttributeBuffer, systemCalls } = this
    const words = fields.flatMap((field) =>
      typeof field === 'number'
        ? [field]
        : [Number(field.address & 0xffffffffn), Number(field.address >> 32n)],
    )
    bpfAttributeBuffer.words.fill(0).set(words)
    const result = systemCalls.libc.syscall(
      SYS_BPF,
      BPF_COMMANDS[command],
      bpfAttributeBuffer.pointer,
      ATTRIBUTE_BYTES,
    )
    return this.checkSyscallResult(`bpf (${command})`, result)
  }

  private checkSyscallResult(step: string, result: number): number {
    if (result >= 0) return result
    throw new Error(
      `in-kernel packet generator: ${step} failed with ${getSystemErrorName(-this.systemCalls.errno())}`,
    )
  }
}
