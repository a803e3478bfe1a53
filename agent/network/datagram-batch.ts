// Reads the datagrams that wait on a UDP socket with one recvmmsg(2) call, into reused memory. Node makes a
// system call and allocates a buffer and an address for each datagram, which is half the cost of a uTP
// download.

import { formatIPv6 } from '@skep/wire/net/ip.ts'
import { loadFfiLibrary } from '../storage/fs/native.ts'

const MAX_BATCH = 32
/** Fits every datagram. Pages that are never written use no memory. */
const SLOT_BYTES = 65_600
const MSG_DONTWAIT = 0x40
const AF_INET = 2
/** Byte offsets in struct mmsghdr, struct iovec and struct sockaddr_in6 on 64-bit Linux. */
const HEADER = { name: 0, nameLength: 8, vector: 16, vectorCount: 24, receivedBytes: 56, size: 64 }
const VECTOR = { base: 0, length: 8, size: 16 }
const NAME = { family: 0, port: 2, ipv4: 4, ipv6: 8, scopeId: 24, size: 28 }

/** Receives a datagram. `bytes` is valid only during the call. `address` is in canonical form. */
type Receive = (bytes: Buffer, address: string, port: number) => void
/** Reads up to 32 waiting datagrams without blocking. Skips senders with an IPv6 zone ID. */
export type BatchReader = (fd: number, receive: Receive) => void

/** Returns null on platforms other than 64-bit Linux. */
export function createBatchReader(): BatchReader | null {
  const ffi = ['x64', 'arm64'].includes(process.arch) ? loadFfiLibrary() : null
  if (ffi === null) return null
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
