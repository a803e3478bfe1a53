// The programs of a load that is made in the kernel (RFC 9669): one makes a burst of copies of a frame, one
// writes the next frame of a table over each copy, and one counts the answers. Refuses: to know what the
// frames ask; to judge an answer by more than its action: a sample goes on to a socket for that.

/** Ethernet, IPv4, UDP and an announce. */
export const FRAME_BYTES = 140
/** Frames that leave together. */
export const BURST = 64
/** One answer of so many goes on to the socket; a prime, so that every place in a batch has its turn. */
const SAMPLE = 509

/** What the programs share with the process, 64 bits each; `last`: the transaction ID answered last. */
export const STATE = ['first', 'sent', 'answers', 'others', 'last'] as const
export type State = Record<(typeof STATE)[number], number>

/** Code, target register, source register, offset or the name to jump to, immediate; or a name. */
type Line = readonly [number, number, number, number | string, number] | string

const [R0, R1, R2, R3, CONTEXT, SHARED, SENT, STACK] = [0, 1, 2, 3, 6, 7, 8, 10]
const [BYTE, HALF, WORD, DOUBLE] = [0x10, 0x08, 0x00, 0x18]
const [ADD, MODULO, MOVE, BIG_ENDIAN] = [0x07, 0x97, 0xb7, 0xdc]
const [EQUAL, ABOVE, UNEQUAL] = [0x15, 0x25, 0x55]
const [MAP_LOOKUP, REDIRECT_MAP, BROADCAST] = [1, 51, 8]
const [XDP_DROP, XDP_PASS, TCX_PASS, TCX_DROP] = [1, 2, 0, 2]
/** Where struct xdp_md and struct __sk_buff have a frame's first byte; its end follows. */
const [XDP_DATA, SKB_DATA] = [0, 76]
/** As a little-endian machine reads them. */
const [IPV4, UDP, CONNECT, ANNOUNCE] = [0x0008, 17, 0, 0x01000000]

/** Sends a frame of IPv4 to every entry of the map `devices`. */
export const copier = (devices: number): Uint8Array =>
  assemble([
    ...[both(MOVE, CONTEXT, R1), ...frame(XDP_DATA, FRAME_BYTES, 'drop')],
    ...[load(HALF, R1, R2, 12), one(UNEQUAL, R1, IPV4, 'drop')],
    ...[...map(R1, devices), one(MOVE, R2, 0), one(MOVE, R3, BROADCAST), call(REDIRECT_MAP), EXIT],
    'drop',
    ...end(XDP_DROP),
  ])

/** `state`, `table`: descriptors of maps; the table has `frames` of them. */
export const writer = (state: number, table: number, frames: number): Uint8Array =>
  assemble([
    ...[both(MOVE, CONTEXT, R1), ...firstValue(SHARED, state), get(SENT, 'sent')],
    ...[get(R1, 'first'), both(ADD, R1, SENT), one(MODULO, R1, frames), store(WORD, STACK, -4, R1)],
    ...[...map(R1, table), both(MOVE, R2, STACK), one(ADD, R2, -4), call(MAP_LOOKUP)],
    ...[one(EQUAL, R0, 0, 'drop'), ...frame(XDP_DATA, FRAME_BYTES, 'drop')],
    ...Array.from({ length: FRAME_BYTES / 4 }, (_, word) => word * 4).flatMap((at) => [
      load(WORD, R1, R0, at),
      store(WORD, R2, at, R1),
    ]),
    ...[one(ADD, SENT, 1), put('sent', SENT), ...end(XDP_PASS)],
    'drop',
    ...end(XDP_DROP),
  ])

/** Counts what comes to `port`, but for answers to connects. */
export const counter = (state: number, port: number): Uint8Array =>
  assemble([
    ...[both(MOVE, CONTEXT, R1), ...firstValue(SHARED, state), ...frame(SKB_DATA, 50, 'pass')],
    ...[load(HALF, R1, R2, 12), one(UNEQUAL, R1, IPV4, 'pass')],
    ...[load(BYTE, R1, R2, 23), one(UNEQUAL, R1, UDP, 'pass')],
    ...[load(HALF, R1, R2, 36), one(UNEQUAL, R1, ((port & 0xff) << 8) | (port >>> 8), 'pass')],
    ...[load(WORD, R1, R2, 42), one(EQUAL, R1, CONNECT, 'pass'), one(EQUAL, R1, ANNOUNCE, 'answer')],
    ...[get(R1, 'others'), one(ADD, R1, 1), put('others', R1)],
    'drop',
    ...end(TCX_DROP),
    'answer',
    ...[load(WORD, R1, R2, 46), one(BIG_ENDIAN, R1, 32), put('last', R1)],
    ...[get(R1, 'answers'), one(ADD, R1, 1), put('answers', R1)],
    ...[one(MODULO, R1, SAMPLE), one(UNEQUAL, R1, 1, 'drop')],
    'pass',
    ...end(TCX_PASS),
  ])

/** Arithmetic or a jump, with one register and a number, or with two registers. */
const one = (code: number, target: number, value: number, to?: string): Line => [
  code,
  target,
  0,
  to ?? 0,
  value,
]
const both = (code: number, target: number, source: number, to?: string): Line => [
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
const EXIT = one(0x95, 0, 0)
const call = (helper: number): Line => one(0x85, 0, helper)
const end = (verdict: number): Line[] => [one(MOVE, R0, verdict), EXIT]
const map = (target: number, fd: number): Line[] => [[0x18, target, 1, 0, fd], one(0, 0, 0)]
const firstValue = (target: number, fd: number): Line[] => [[0x18, target, 2, 0, fd], one(0, 0, 0)]

/** R2 is the frame afterwards, and it has at least so many bytes. */
const frame = (data: number, bytes: number, otherwise: string): Line[] => [
  ...[load(WORD, R2, CONTEXT, data), load(WORD, R3, CONTEXT, data + 4)],
  ...[both(MOVE, R1, R2), one(ADD, R1, bytes), both(ABOVE, R1, R3, otherwise)],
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
