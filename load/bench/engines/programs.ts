// The eBPF programs (RFC 9669) of the in-kernel generator. `broadcastProgram` turns one frame into a burst of
// copies, `frameWriterProgram` overwrites each copy with the next frame of a table, and
// `responseCounterProgram` counts the responses. `responseCounterProgram` checks only the action field and
// passes a sample to a socket for full validation.

/** Size of a frame: the Ethernet, IPv4 and UDP headers plus an announce. */
export const FRAME_BYTES = 140
/** Number of frames per burst. */
export const FRAMES_PER_BURST = 64
/**
 * One in this many responses is passed to the socket. It is prime, so that every position in a batch gets
 * sampled.
 */
const SAMPLE_ONE_IN = 509

/**
 * The 64-bit values shared between the programs and the process. `last` is the transaction ID of the latest
 * response.
 */
export const SHARED_STATE_FIELDS = ['first', 'sent', 'answers', 'others', 'last'] as const
export type SharedState = Record<(typeof SHARED_STATE_FIELDS)[number], number>

/**
 * An instruction (opcode, destination register, source register, offset or jump label, immediate), or a
 * label.
 */
type AssemblyLine = readonly [number, number, number, number | string, number] | string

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
export const broadcastProgram = (devices: number): Uint8Array =>
  assemble([
    ...[withRegister(MOVE, CONTEXT, R1), ...loadFrameStart(XDP_DATA, FRAME_BYTES, 'drop')],
    ...[loadFromMemory(HALF, R1, R2, 12), withImmediate(UNEQUAL, R1, IPV4, 'drop')],
    ...[
      ...loadMapFd(R1, devices),
      withImmediate(MOVE, R2, 0),
      withImmediate(MOVE, R3, BROADCAST),
      callHelper(REDIRECT_MAP),
      EXIT,
    ],
    'drop',
    ...returnVerdict(XDP_DROP),
  ])

/**
 * Returns a program that overwrites a frame with the next table entry. `state` and `table` are map
 * descriptors.
 */
export const frameWriterProgram = (state: number, table: number, frames: number): Uint8Array =>
  assemble([
    ...[withRegister(MOVE, CONTEXT, R1), ...loadMapValueAddress(SHARED, state), loadStateField(SENT, 'sent')],
    ...[
      loadStateField(R1, 'first'),
      withRegister(ADD, R1, SENT),
      withImmediate(MODULO, R1, frames),
      storeToMemory(WORD, STACK, -4, R1),
    ],
    ...[
      ...loadMapFd(R1, table),
      withRegister(MOVE, R2, STACK),
      withImmediate(ADD, R2, -4),
      callHelper(MAP_LOOKUP),
    ],
    ...[withImmediate(EQUAL, R0, 0, 'drop'), ...loadFrameStart(XDP_DATA, FRAME_BYTES, 'drop')],
    ...Array.from({ length: FRAME_BYTES / 4 }, (_, word) => word * 4).flatMap((at) => [
      loadFromMemory(WORD, R1, R0, at),
      storeToMemory(WORD, R2, at, R1),
    ]),
    ...[withImmediate(ADD, SENT, 1), storeStateField('sent', SENT), ...returnVerdict(XDP_PASS)],
    'drop',
    ...returnVerdict(XDP_DROP),
  ])

/** Returns a program that counts the datagrams arriving at `port`, except connect responses. */
export const responseCounterProgram = (state: number, port: number): Uint8Array =>
  assemble([
    ...[
      withRegister(MOVE, CONTEXT, R1),
      ...loadMapValueAddress(SHARED, state),
      ...loadFrameStart(SKB_DATA, 50, 'pass'),
    ],
    ...[loadFromMemory(HALF, R1, R2, 12), withImmediate(UNEQUAL, R1, IPV4, 'pass')],
    ...[loadFromMemory(BYTE, R1, R2, 23), withImmediate(UNEQUAL, R1, UDP, 'pass')],
    ...[
      loadFromMemory(HALF, R1, R2, 36),
      withImmediate(UNEQUAL, R1, ((port & 0xff) << 8) | (port >>> 8), 'pass'),
    ],
    ...[
      loadFromMemory(WORD, R1, R2, 42),
      withImmediate(EQUAL, R1, CONNECT, 'pass'),
      withImmediate(EQUAL, R1, ANNOUNCE, 'answer'),
    ],
    ...[loadStateField(R1, 'others'), withImmediate(ADD, R1, 1), storeStateField('others', R1)],
    'drop',
    ...returnVerdict(TCX_DROP),
    'answer',
    ...[loadFromMemory(WORD, R1, R2, 46), withImmediate(BIG_ENDIAN, R1, 32), storeStateField('last', R1)],
    ...[loadStateField(R1, 'answers'), withImmediate(ADD, R1, 1), storeStateField('answers', R1)],
    ...[withImmediate(MODULO, R1, SAMPLE_ONE_IN), withImmediate(UNEQUAL, R1, 1, 'drop')],
    'pass',
    ...returnVerdict(TCX_PASS),
  ])

/** Returns an ALU or jump instruction with an immediate operand. `withRegister` is the two-register form. */
const withImmediate = (code: number, target: number, value: number, to?: string): AssemblyLine => [
  code,
  target,
  0,
  to ?? 0,
  value,
]
const withRegister = (code: number, target: number, source: number, to?: string): AssemblyLine => [
  code | 8,
  target,
  source,
  to ?? 0,
  0,
]
const loadFromMemory = (size: number, target: number, from: number, at: number): AssemblyLine => [
  0x61 | size,
  target,
  from,
  at,
  0,
]
const storeToMemory = (size: number, to: number, at: number, source: number): AssemblyLine => [
  0x63 | size,
  to,
  source,
  at,
  0,
]
const loadStateField = (target: number, name: keyof SharedState): AssemblyLine =>
  loadFromMemory(DOUBLE, target, SHARED, SHARED_STATE_FIELDS.indexOf(name) * 8)
const storeStateField = (name: keyof SharedState, source: number): AssemblyLine =>
  storeToMemory(DOUBLE, SHARED, SHARED_STATE_FIELDS.indexOf(name) * 8, source)
const EXIT = withImmediate(0x95, 0, 0)
const callHelper = (helper: number): AssemblyLine => withImmediate(0x85, 0, helper)
const returnVerdict = (verdict: number): AssemblyLine[] => [withImmediate(MOVE, R0, verdict), EXIT]
const loadMapFd = (target: number, fd: number): AssemblyLine[] => [
  [0x18, target, 1, 0, fd],
  withImmediate(0, 0, 0),
]
const loadMapValueAddress = (target: number, fd: number): AssemblyLine[] => [
  [0x18, target, 2, 0, fd],
  withImmediate(0, 0, 0),
]

/** Loads the frame's start into R2, and jumps to `otherwise` if the frame is shorter than `bytes`. */
const loadFrameStart = (data: number, bytes: number, otherwise: string): AssemblyLine[] => [
  ...[loadFromMemory(WORD, R2, CONTEXT, data), loadFromMemory(WORD, R3, CONTEXT, data + 4)],
  ...[withRegister(MOVE, R1, R2), withImmediate(ADD, R1, bytes), withRegister(ABOVE, R1, R3, otherwise)],
]

function assemble(lines: readonly AssemblyLine[]): Uint8Array {
  const names = new Map<string, number>()
  const instructions: Exclude<AssemblyLine, string>[] = []
  for (const line of lines)
    if (typeof line === 'string') names.set(line, instructions.length)
    else instructions.push(line)
  const words = instructions.flatMap(([code, target, source, to, value], i) => {
    const offset = typeof to === 'number' ? to : names.get(to)! - i - 1
    return [code | (target << 8) | (source << 12) | (offset << 16), value]
  })
  return new Uint8Array(Int32Array.from(words).buffer)
}
