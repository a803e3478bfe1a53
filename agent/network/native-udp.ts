// Sends and receives datagrams on the descriptor of a Node UDP socket, with direct system calls and reused
// memory. Node allocates several objects for each datagram, which is half the cost of a uTP transfer.

import { DatagramBatch } from '@skep/native/datagrams.ts'
import { allocateWords } from '@skep/native/memory.ts'
import { hasScope, ipOf, portOf, SOCKADDR_WORDS, writePort, writeSockaddr } from '@skep/native/sockaddr.ts'
import { formatIPv6, parseIpAddress } from '@skep/wire/net/ip.ts'

const MAX_BATCH = 32
/** Fits every datagram. Pages that are never written use no memory. */
const SLOT_BYTES = 65_600

/** Receives a datagram. `bytes` is valid only during the call. `address` is in canonical form. */
type Receive = (bytes: Buffer, address: string, port: number) => void

export class NativeUdp {
  private readonly incoming = allocateSlots(MAX_BATCH)
  private readonly outgoing = allocateSlots(1)
  private lastRecipient: string | null = null

  /** Reads up to 32 waiting datagrams without blocking. Skips senders with an IPv6 zone ID. */
  readBatch(fd: number, receive: Receive): void {
    const { batch, bytes, addresses } = this.incoming
    const count = batch.receive(fd)
    let address: string | null = null
    for (let i = 0; i < count; i++) {
      const at = i * SOCKADDR_WORDS
      if (i === 0 || !equalsPreviousAddress(addresses, at)) address = formatAddress(addresses, at)
      batch.resetAddressLength(i)
      const start = i * SLOT_BYTES
      if (address !== null)
        receive(bytes.subarray(start, start + batch.receivedLength(i)), address, portOf(addresses, at))
    }
  }

  /** Sends a datagram without blocking. Returns false if it was not sent. */
  trySend(fd: number, datagram: Uint8Array, port: number, address: string): boolean {
    const { batch, bytes, addresses } = this.outgoing
    if (address !== this.lastRecipient) {
      const ip = parseIpAddress(address)
      if (ip === null) return false
      writeSockaddr(addresses, 0, ip, port)
      this.lastRecipient = address
    }
    if (datagram.length > SLOT_BYTES) return false
    writePort(addresses, 0, port)
    bytes.set(datagram)
    batch.setLength(0, datagram.length)
    return batch.send(fd, 1) === 1
  }
}

function allocateSlots(count: number) {
  const bytes = Buffer.from(new ArrayBuffer(count * SLOT_BYTES))
  const addresses = allocateWords(count * SOCKADDR_WORDS)
  return { bytes, addresses, batch: new DatagramBatch({ count, bytes, strideBytes: SLOT_BYTES, addresses }) }
}

function equalsPreviousAddress(addresses: Int32Array, at: number): boolean {
  for (let i = at; i < at + SOCKADDR_WORDS; i++)
    if (addresses[i] !== addresses[i - SOCKADDR_WORDS]) return false
  return true
}

function formatAddress(addresses: Int32Array, at: number): string | null {
  const ip = ipOf(addresses, at)
  return ip.length === 4 ? ip.join('.') : hasScope(addresses, at) ? null : formatIPv6(ip)
}
