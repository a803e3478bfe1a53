// Sends and receives datagrams on the descriptor of a Node UDP socket, with direct system calls and reused
// memory. Node allocates several objects for each datagram, which is half the cost of a uTP transfer.

import { formatIPv6, parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { type FfiLibrary, loadFfiLibrary } from '../storage/fs/native.ts'

const MAX_BATCH = 32
/** Fits every datagram. Pages that are never written use no memory. */
const SLOT_BYTES = 65_600
const MSG_DONTWAIT = 0x40
const AF_INET = 2
const AF_INET6 = 10
/** Byte offsets in struct mmsghdr, struct iovec and struct sockaddr_in6 on 64-bit Linux. */
const HEADER = { name: 0, nameLength: 8, vector: 16, vectorCount: 24, receivedBytes: 56, size: 64 }
const VECTOR = { base: 0, length: 8, size: 16 }
const NAME = { family: 0, port: 2, ipv4: 4, ipv6: 8, scopeId: 24, size: 28 }

/** Receives a datagram. `bytes` is valid only during the call. `address` is in canonical form. */
type Receive = (bytes: Buffer, address: string, port: number) => void

export type NativeUdp = {
  /** Reads up to 32 waiting datagrams without blocking. Skips senders with an IPv6 zone ID. */
  readBatch(fd: number, receive: Receive): void
  /** Sends a datagram without blocking. Returns false if it was not sent. */
  trySend(fd: number, bytes: Uint8Array, port: number, address: string): boolean
}

/** Returns null on platforms other than 64-bit Linux. */
export function loadNativeUdp(): NativeUdp | null {
  const ffi = ['x64', 'arm64'].includes(process.arch) ? loadFfiLibrary() : null
  return ffi && { readBatch: createReader(ffi), trySend: createSender(ffi) }
}

function createSender(ffi: FfiLibrary): NativeUdp['trySend'] {
  const sendto = ffi.bindCFunction('int sendto(int, uintptr_t, size_t, int, uintptr_t, uint32_t)')
  // The destination, followed by the datagram.
  const memory = Buffer.from(new ArrayBuffer(NAME.size + SLOT_BYTES))
  const nameAt = ffi.addressOf(memory)
  let lastAddress: string | null = null
  return (fd, bytes, port, address) => {
    if (address !== lastAddress) {
      const ip = parseIPv4(address) ?? parseIPv6(address)
      if (ip === null) return false
      memory.fill(0, 0, NAME.size).set(ip, ip.length === 4 ? NAME.ipv4 : NAME.ipv6)
      memory[NAME.family] = ip.length === 4 ? AF_INET : AF_INET6
      lastAddress = address
    }
    if (bytes.length > SLOT_BYTES) return false
    memory.writeUInt16BE(port, NAME.port)
    memory.set(bytes, NAME.size)
    return sendto(fd, nameAt + NAME.size, bytes.length, MSG_DONTWAIT, nameAt, NAME.size) >= 0
  }
}

function createReader(ffi: FfiLibrary): NativeUdp['readBatch'] {
  const recvmmsg = ffi.bindCFunction('int recvmmsg(int, uintptr_t, uint32_t, int, uintptr_t)')
  const allocate = (entryBytes: number) => Buffer.from(new ArrayBuffer(MAX_BATCH * entryBytes))
  const [headers, vectors] = [allocate(HEADER.size), allocate(VECTOR.size)]
  const [names, slots] = [allocate(NAME.size), allocate(SLOT_BYTES)]
  const pointer = (buffer: Buffer, offset: number) => BigInt(ffi.addressOf(buffer) + offset)
  for (let i = 0; i < MAX_BATCH; i++) {
    vectors.writeBigUInt64LE(pointer(slots, i * SLOT_BYTES), i * VECTOR.size + VECTOR.base)
    vectors.writeUInt32LE(SLOT_BYTES, i * VECTOR.size + VECTOR.length)
    headers.writeBigUInt64LE(pointer(names, i * NAME.size), i * HEADER.size + HEADER.name)
    headers.writeUInt32LE(NAME.size, i * HEADER.size + HEADER.nameLength)
    headers.writeBigUInt64LE(pointer(vectors, i * VECTOR.size), i * HEADER.size + HEADER.vector)
    headers.writeUInt32LE(1, i * HEADER.size + HEADER.vectorCount)
  }
  // The kernel uses all four buffers, so the reader must keep them from being garbage-collected.
  const memory = { headers, vectors, names, slots, address: ffi.addressOf(headers) }

  return (fd, receive) => {
    const count = recvmmsg(fd, memory.address, MAX_BATCH, MSG_DONTWAIT, 0)
    let address: string | null = null
    for (let i = 0; i < count; i++) {
      const at = i * NAME.size
      if (i === 0 || !areNamesEqual(names, at - NAME.size, at)) address = formatName(names, at)
      // The kernel has replaced the size of the name buffer with the size of the name.
      headers.writeUInt32LE(NAME.size, i * HEADER.size + HEADER.nameLength)
      const end = i * SLOT_BYTES + headers.readUInt32LE(i * HEADER.size + HEADER.receivedBytes)
      if (address !== null)
        receive(slots.subarray(i * SLOT_BYTES, end), address, names.readUInt16BE(at + NAME.port))
    }
  }
}

function areNamesEqual(names: Buffer, first: number, second: number): boolean {
  for (let i = 0; i < NAME.size; i++) if (names[first + i] !== names[second + i]) return false
  return true
}

function formatName(names: Buffer, at: number): string | null {
  if (names[at + NAME.family] === AF_INET) return names.subarray(at + NAME.ipv4, at + NAME.ipv4 + 4).join('.')
  if (names.readUInt32LE(at + NAME.scopeId) !== 0) return null
  return formatIPv6(names.subarray(at + NAME.ipv6, at + NAME.scopeId))
}
