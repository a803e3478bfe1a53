// The eBPF programs (RFC 9669) of the in-kernel generator. `copier` turns one frame into a burst of copies,
// `writer` overwrites each copy with the next frame of a table, and `counter` counts the responses. `counter`
// checks only the action field and passes a sample to a socket for full validation.

/** Size of a frame: the Ethernet, IPv4 and UDP headers plus an announce. */
export const FRAME_BYTES = 140
/** Number of frames per burst. */
export const BURST = 64
/**
 * One in this many responses is passed to the socket. It is prime, so that every position in a batch gets
 * sampled.
 */
const SAMPLE = 509

/**
 * The 64-bit values shared between the programs and the process. `last` is the transaction ID of the latest
 * response.
 */
export const STATE = ['first', 'sent', 'answers', 'others', 'last'] as const
export type State = Record<(typeof STATE)[number], number>

/**
 * An instruction (opcode, destination register, source register, offset or jump label, immediate), or a
 * label.
 */
type Line = readonly [number, number, number, number | string, number] | string

const [R0, R1, R2, R3, CONTEXT, SHARED, SENT, STACK] = [0, 1, 2, 3, 6, 7, 8, 10]
const [BYTE, HALF, WORD, DOUBLE] = [0x10, 0x08, 0x00, 0x18]
const [ADD, MODULO, MOVE, BIG_ENDIAN] = [0x07, 0x97, 0xb7, 0xdc]
const [EQUAL, ABOVE, UNEQUAL] = [0x15, 0x25, 0x55]
const [MAP_LOOKUP, REDIRECT_MAP, BROADCAST] = [1, 51, 8]
const [XDP_DROP, XDP_PASS, TCX_PASS, TCX_DROP] = [1, 2, 0, 2]
/** Offsets of the `data` field in struct xdp_md and struct __sk_buff. `data_end` follows it. */
const [XDP_DATA, SKB_DATA] = [0, 76]
/** Protocol constants as they are loaded on a little-endian machine. */
const [IPV4, UDP, CONNECT, ANNOUNCE] = [0x0008, 17, 0, 0x01000000]

/** Returns a program that broadcasts an IPv4 frame to every entry of the device map `devices`. */
export const copier = (devices: number): Uint8Array =>
  assemble([
    ...[withRegister(MOVE, CONTEXT, R1), ...frame(XDP_DATA, FRAME_BYTES, 'drop')],
    ...[load(HALF, R1, R2, 12), withImmediate(UNEQUAL, R1, IPV4, 'drop')],
    ...[
      ...map(R1, devices),
      withImmediate(MOVE, R2, 0),
      withImmediate(MOVE, R3, BROADCAST),
      call(REDIRECT_MAP),
      EXIT,
    ],
    'drop',
    ...end(XDP_DROP),
  ])

/**
 * Returns a program that overwrites a frame with the next table entry. `state` and `table` are map
 * descriptors.
 */
export const writer = (state: number, table: number, frames: number): Uint8Array =>
  assemble([
    ...[withRegister(MOVE, CONTEXT, R1), ...firstValue(SHARED, state), get(SENT, 'sent')],
    ...[
      get(R1, 'first'),
      withRegister(ADD, R1, SENT),
      withImmediate(MODULO, R1, frames),
      store(WORD, STACK, -4, R1),
    ],
    ...[...map(R1, table), withRegister(MOVE, R2, STACK), withImmediate(ADD, R2, -4), call(MAP_LOOKUP)],
    ...[withImmediate(EQUAL, R0, 0, 'drop'), ...frame(XDP_DATA, FRAME_BYTES, 'drop')],
    ...Array.from({ length: FRAME_BYTES / 4 }, (_, word) => word * 4).flatMap((at) => [
      load(WORD, R1, R0, at),
      store(WORD, R2, at, R1),
    ]),
    ...[withImmediate(ADD, SENT, 1), put('sent', SENT), ...end(XDP_PASS)],
    'drop',
    ...end(XDP_DROP),
  ])

/** Returns a program that counts the datagrams arriving at `port`, except connect responses. */
export const counter = (state: number, port: number): Uint8Array =>
  assemble([
    ...[withRegister(MOVE, CONTEXT, R1), ...firstValue(SHARED, state), ...frame(SKB_DATA, 50, 'pass')],
    ...[load(HALF, R1, R2, 12), withImmediate(UNEQUAL, R1, IPV4, 'pass')],
    ...[load(BYTE, R1, R2, 23), withImmediate(UNEQUAL, R1, UDP, 'pass')],
    ...[load(HALF, R1, R2, 36), withImmediate(UNEQUAL, R1, ((port & 0xff) << 8) | (port >>> 8), 'pass')],
    ...[
      load(WORD, R1, R2, 42),
      withImmediate(EQUAL, R1, CONNECT, 'pass'),
      withImmediate(EQUAL, R1, ANNOUNCE, 'answer'),
    ],
    ...[get(R1, 'others'), withImmediate(ADD, R1, 1), put('others', R1)],
    'drop',
    ...end(TCX_DROP),
    'answer',
    ...[load(WORD, R1, R2, 46), withImmediate(BIG_ENDIAN, R1, 32), put('last', R1)],
    ...[get(R1, 'answers'), withImmediate(ADD, R1, 1), put('answers', R1)],
    ...[withImmediate(MODULO, R1, SAMPLE), withImmediate(UNEQUAL, R1, 1, 'drop')],
    'pass',
    ...end(TCX_PASS),
  ])

/** Returns an ALU or jump instruction with an immediate operand. `withRegister` is the two-register form. */
const withImmediate = (code: number, target: number, value: number, to?: string): Line => [
  code,
  target,
  0,
  to ?? 0,
  value,
]
const withRegister = (code: number, target: number, source: number, to?: string): Line => [
  code | 8,
  target,
  source,
  to ?? 0,
  0,
]
const load = (size: number, target: number, from: number, at: number): Line => [
  0x61 | size,
  target,
  from,
  at,
  0,
]
const store = (size: number, to: number, at: number, source: number): Line => [0x63 | size, to, source, at, 0]
const get = (target: number, name: keyof State): Line => load(DOUBLE, target, SHARED, STATE.indexOf(name) * 8)
const put = (name: keyof State, source: number): Line =>
  store(DOUBLE, SHARED, STATE.indexOf(name) * 8, source)
const EXIT = withImmediate(0x95, 0, 0)
const call = (helper: number): Line => withImmediate(0x85, 0, helper)
const end = (verdict: number): Line[] => [withImmediate(MOVE, R0, verdict), EXIT]
const map = (target: number, fd: number): Line[] => [[0x18, target, 1, 0, fd], withImmediate(0, 0, 0)]
const firstValue = (target: number, fd: number): Line[] => [[0x18, target, 2, 0, fd], withImmediate(0, 0, 0)]

/** Loads the frame's start into R2, and jumps to `otherwise` if the frame is shorter than `bytes`. */
const frame = (data: number, bytes: number, otherwise: string): Line[] => [
  ...[load(WORD, R2, CONTEXT, data), load(WORD, R3, CONTEXT, data + 4)],
  ...[withRegister(MOVE, R1, R2), withImmediate(ADD, R1, bytes), withRegister(ABOVE, R1, R3, otherwise)],
]

function assemble(lines: readonly Line[]): Uint8Array {
  const names = new Map<string, number>()
  const instructions: Exclude<Line, string>[] = []
  for (const line of lines)
    if (typeof line === 'string') names.set(line, instructions.length)
    else instructions.push(line)
  const words = instructions.flatMap(([code, target, source, to, value], i) => {
    const offset = typeof to === 'number' ? to : names.get(to)! - i - 1
    return [code | (target << 8) | (source << 12) | (offset << 16), value]
  })
  return new Uint8Array(Int32Array.from(words).buffer)
}
