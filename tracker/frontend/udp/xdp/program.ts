// Builds the XDP program that the kernel runs for each frame. It redirects UDP datagrams for our port and one
// of our addresses to the AF_XDP socket of their queue. Everything else passes to the kernel, where a regular
// socket listens on the same port. That includes fragments, IPv4 options, IPv6 extension headers, multiple
// VLAN tags, and frames for another MAC address.
//
// BEP 15 connect requests also pass to the kernel. A connection ID proves ownership of an address, so it must
// follow the kernel's routes instead of returning to the frame's sender. This also keeps the firewall in
// control of who may connect.
//
// Datagrams for our port from a denied network are counted and dropped, including connects.
//
// Instructions use the BPF instruction set (RFC 9669): opcode, registers, offset and immediate.

/** Size of a key in the map of local addresses: an IPv6 or IPv4-mapped address. */
export const ADDRESS_KEY_BYTES = 16
/**
 * Size of a key in the map of denied networks. It has one word with the prefix length of the rest, one word
 * with the IP version, and the address. The version keeps IPv6 networks from matching IPv4 addresses.
 */
export const NETWORK_KEY_BYTES = 8 + ADDRESS_KEY_BYTES
/** Maximum number of queues. Must be a power of two. */
export const MAX_QUEUES = 64
/** log2 of the cache line size. Each queue has a 64-bit drop counter on its own cache line. */
const CACHE_LINE_BYTES_LOG2 = 6
export const DROP_COUNTERS_BYTES = MAX_QUEUES << CACHE_LINE_BYTES_LOG2

/** File descriptors of the program's maps. */
export type BpfMapDescriptors = {
  /** Maps each queue to its AF_XDP socket. */
  readonly socketMapFd: number
  /** The set of local listening addresses. */
  readonly listenAddressMapFd: number
  /** The denied networks, as an LPM trie. */
  readonly deniedNetworkMapFd: number
  /** A BPF array map whose single value holds each queue's count of dropped datagrams. */
  readonly dropCounterMapFd: number
}

/** Offsets on the BPF stack of the lookup keys for the destination address and the sender's network. */
const DEST_KEY_STACK_OFFSET = -ADDRESS_KEY_BYTES
const NETWORK_KEY_STACK_OFFSET = DEST_KEY_STACK_OFFSET - NETWORK_KEY_BYTES
const [IP_VERSION_STACK_OFFSET, SOURCE_IP_STACK_OFFSET] = [
  NETWORK_KEY_STACK_OFFSET + 4,
  NETWORK_KEY_STACK_OFFSET + 8,
]

/** Minimum frame size: Ethernet, IPv4 and UDP headers. */
const MIN_FRAME_BYTES = 42
/** EtherTypes and TPIDs as a little-endian machine reads them. */
const ETHERTYPE_IPV4 = 0x0008
const ETHERTYPE_IPV6 = 0xdd86
const VLAN_ETHERTYPES = [0x0081, 0xa888]
const IPPROTO_UDP = 17
/** Mask for the More Fragments flag and the fragment offset. */
const IPV4_FRAGMENT_MASK = 0xff3f

/** Byte range of the action in a BEP 15 request, and the action of a connect. */
const [ACTION, ACTION_END, CONNECT] = [8, 12, 0]

const [XDP_DROP, XDP_PASS] = [1, 2]
const HELPER_MAP_LOOKUP = 1
const HELPER_REDIRECT_MAP = 51

/** Field offsets in struct xdp_md. */
const XDP_MD_DATA = 0
const XDP_MD_DATA_END = 4
const XDP_MD_RX_QUEUE_INDEX = 16

const [BYTE, HALF, WORD, DOUBLE] = [0x10, 0x08, 0x00, 0x18]
/**
 * BPF registers: r0 holds a call's result, r1 to r5 its arguments, r6 to r9 are callee-saved, and r10 is the
 * frame pointer.
 */
const [R0, R1, R2, R3, R4, CONTEXT, PACKET, END, TYPE, STACK] = [0, 1, 2, 3, 4, 6, 7, 8, 9, 10]
/** The BPF register for the BEP 15 action field. It reuses the one that held the EtherType. */
const BEP15_ACTION_REGISTER = TYPE
const [AND, SHIFT_LEFT, ADD_REGISTER, ATOMIC_ADD] = [0x57, 0x67, 0x0f, 0xdb]
/** BPF opcodes of the 32-bit conditional jumps. */
const [EQUAL, UNEQUAL, ANY_BIT] = [0x16, 0x56, 0x46]
/** BPF opcode of the 64-bit jump-if-equal, for testing the pointer from a map lookup. */
const JUMP_IF_EQUAL_64 = 0x15

/** A minimal BPF assembler with jumps to labels. */
class Assembler {
  private readonly instructions: {
    opcode: number
    packedRegisterNumbers: number
    offsetOrJumpLabel: number | string
    immediate: number
  }[] = []
  private readonly instructionIndexByLabel = new Map<string, number>()

  emit(
    opcode: number,
    target: number,
    source: number,
    offsetOrJumpLabel: number | string,
    immediate: number,
  ): this {
    this.instructions.push({
      opcode,
      packedRegisterNumbers: target | (source << 4),
      offsetOrJumpLabel,
      immediate,
    })
    return this
  }
  /** Emits a load into register `target` from the address in register `source` plus offset `at`. */
  load(size: number, target: number, source: number, at: number): this {
    return this.emit(0x61 | size, target, source, at, 0)
  }
  /** Emits a store of register `source` to the address in register `target` plus offset `at`. */
  store(size: number, target: number, at: number, source: number): this {
    return this.emit(0x63 | size, target, source, at, 0)
  }
  moveRegister(target: number, source: number): this {
    return this.emit(0xbf, target, source, 0, 0)
  }
  /** Emits an instruction that sets register `target` to a 32-bit value and clears its upper half. */
  moveImmediate(target: number, value: number): this {
    return this.emit(0xb4, target, 0, 0, value)
  }
  addImmediate(target: number, value: number): this {
    return this.emit(0x07, target, 0, 0, value)
  }
  jump(to: string): this {
    return this.emit(0x05, 0, 0, to, 0)
  }
  jumpIf(condition: number, register: number, value: number, to: string): this {
    return this.emit(condition, register, 0, to, value)
  }
  /** Jumps to `to` if `bytes` bytes from `register` extend past the end of the frame. */
  jumpIfPastEnd(register: number, bytes: number, to: string): this {
    return this.moveRegister(R3, register).addImmediate(R3, bytes).emit(0x2d, R3, END, to, 0)
  }
  loadMapFd(target: number, fd: number): this {
    return this.emit(0x18, target, 1, 0, fd).emit(0, 0, 0, 0, 0)
  }
  /** Loads the address of an array map's only value. */
  loadMapValueAddress(target: number, fd: number): this {
    return this.emit(0x18, target, 2, 0, fd).emit(0, 0, 0, 0, 0)
  }
  callHelper(helper: number): this {
    return this.emit(0x85, 0, 0, 0, helper)
  }
  exit(): this {
    return this.emit(0x95, 0, 0, 0, 0)
  }
  label(name: string): this {
    this.instructionIndexByLabel.set(name, this.instructions.length)
    return this
  }
  assemble(): Uint8Array {
    const view = new DataView(new ArrayBuffer(this.instructions.length * 8))
    this.instructions.forEach(({ opcode, packedRegisterNumbers, offsetOrJumpLabel, immediate }, i) => {
      view.setUint8(i * 8, opcode)
      view.setUint8(i * 8 + 1, packedRegisterNumbers)
      view.setInt16(
        i * 8 + 2,
        typeof offsetOrJumpLabel === 'number'
          ? offsetOrJumpLabel
          : this.instructionIndexByLabel.get(offsetOrJumpLabel)! - i - 1,
        true,
      )
      view.setInt32(i * 8 + 4, immediate, true)
    })
    return new Uint8Array(view.buffer)
  }
}

/** Returns the program's bytecode, with 8 bytes per instruction. */
export function buildRedirectProgram(
  port: number,
  mac: string,
  { socketMapFd, listenAddressMapFd, deniedNetworkMapFd, dropCounterMapFd }: BpfMapDescriptors,
): Uint8Array {
  const macBytes = new DataView(Uint8Array.from(mac.split(':'), (byte) => Number.parseInt(byte, 16)).buffer)
  const wanted = ((port & 0xff) << 8) | (port >>> 8)
  const a = new Assembler()
  a.moveRegister(CONTEXT, R1).load(WORD, R2, CONTEXT, XDP_MD_DATA).load(WORD, END, CONTEXT, XDP_MD_DATA_END)
  a.jumpIfPastEnd(R2, MIN_FRAME_BYTES, 'pass')
  a.load(WORD, R4, R2, 0).jumpIf(UNEQUAL, R4, macBytes.getInt32(0, true), 'pass')
  a.load(HALF, R4, R2, 4).jumpIf(UNEQUAL, R4, macBytes.getUint16(4, true), 'pass')
  a.load(HALF, TYPE, R2, 12).moveRegister(PACKET, R2).addImmediate(PACKET, 14)
  for (const tag of VLAN_ETHERTYPES) a.jumpIf(EQUAL, TYPE, tag, 'tagged')
  a.jump('untagged').label('tagged').load(HALF, TYPE, R2, 16).addImmediate(PACKET, 4).label('untagged')
  a.jumpIf(UNEQUAL, TYPE, ETHERTYPE_IPV4, 'six').jumpIfPastEnd(PACKET, 28 + ACTION_END, 'pass')
  a.load(BYTE, R4, PACKET, 0).jumpIf(UNEQUAL, R4, 0x45, 'pass')
  a.load(BYTE, R4, PACKET, 9).jumpIf(UNEQUAL, R4, IPPROTO_UDP, 'pass')
  a.load(HALF, R4, PACKET, 6).jumpIf(ANY_BIT, R4, IPV4_FRAGMENT_MASK, 'pass')
  a.load(HALF, R4, PACKET, 22).jumpIf(UNEQUAL, R4, wanted, 'pass')
  a.load(WORD, BEP15_ACTION_REGISTER, PACKET, 28 + ACTION)
  for (const key of [SOURCE_IP_STACK_OFFSET, DEST_KEY_STACK_OFFSET]) {
    a.moveImmediate(R4, 0).store(DOUBLE, STACK, key, R4)
    a.moveImmediate(R4, -65536).store(WORD, STACK, key + 8, R4)
    a.load(WORD, R4, PACKET, key === SOURCE_IP_STACK_OFFSET ? 12 : 16).store(WORD, STACK, key + 12, R4)
  }
  a.moveImmediate(R4, 4).store(WORD, STACK, IP_VERSION_STACK_OFFSET, R4).jump('ours')
  a.label('six')
    .jumpIf(UNEQUAL, TYPE, ETHERTYPE_IPV6, 'pass')
    .jumpIfPastEnd(PACKET, 48 + ACTION_END, 'pass')
  a.load(BYTE, R4, PACKET, 6).jumpIf(UNEQUAL, R4, IPPROTO_UDP, 'pass')
  a.load(HALF, R4, PACKET, 42).jumpIf(UNEQUAL, R4, wanted, 'pass')
  a.load(WORD, BEP15_ACTION_REGISTER, PACKET, 48 + ACTION)
  // Copy the IPv6 source and destination addresses to the BPF stack, where they are adjacent as in the
  // header.
  for (let at = 0; at < 2 * ADDRESS_KEY_BYTES; at += 4)
    a.load(WORD, R4, PACKET, 8 + at).store(WORD, STACK, SOURCE_IP_STACK_OFFSET + at, R4)
  a.moveImmediate(R4, 6).store(WORD, STACK, IP_VERSION_STACK_OFFSET, R4)
  a.label('ours')
    .loadMapFd(R1, listenAddressMapFd)
    .moveRegister(R2, STACK)
    .addImmediate(R2, DEST_KEY_STACK_OFFSET)
    .callHelper(HELPER_MAP_LOOKUP)
  a.jumpIf(JUMP_IF_EQUAL_64, R0, 0, 'pass')
  a.moveImmediate(R4, (NETWORK_KEY_BYTES - 4) * 8).store(WORD, STACK, NETWORK_KEY_STACK_OFFSET, R4)
  a.loadMapFd(R1, deniedNetworkMapFd)
    .moveRegister(R2, STACK)
    .addImmediate(R2, NETWORK_KEY_STACK_OFFSET)
    .callHelper(HELPER_MAP_LOOKUP)
    .jumpIf(JUMP_IF_EQUAL_64, R0, 0, 'allowed')
  a.load(WORD, R2, CONTEXT, XDP_MD_RX_QUEUE_INDEX).emit(AND, R2, 0, 0, MAX_QUEUES - 1)
  a.emit(SHIFT_LEFT, R2, 0, 0, CACHE_LINE_BYTES_LOG2)
    .loadMapValueAddress(R1, dropCounterMapFd)
    .emit(ADD_REGISTER, R1, R2, 0, 0)
  a.moveImmediate(R2, 1).emit(ATOMIC_ADD, R1, R2, 0, 0).moveImmediate(R0, XDP_DROP).exit()
  a.label('allowed').jumpIf(EQUAL, BEP15_ACTION_REGISTER, CONNECT, 'pass')
  // If the queue has no socket, the frame passes to the kernel.
  a.loadMapFd(R1, socketMapFd)
    .load(WORD, R2, CONTEXT, XDP_MD_RX_QUEUE_INDEX)
    .moveImmediate(R3, XDP_PASS)
    .callHelper(HELPER_REDIRECT_MAP)
    .exit()
  return a.label('pass').moveImmediate(R0, XDP_PASS).exit().assemble()
}
