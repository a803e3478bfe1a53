// Port mapping messages of PCP (RFC 6887) and its predecessor NAT-PMP (RFC 6886), for IPv4. Both use the same
// UDP port, and the first byte is the version: 2 for PCP and 0 for NAT-PMP. All integers are big-endian.

import { formatIPv4, parseIPv4 } from './ip.ts'

export const PCP_SERVER_PORT = 5351
export const PCP_NONCE_BYTES = 12

export type MappingRequest = {
  readonly transport: 'TCP' | 'UDP'
  readonly internalPort: number
  /** The suggested external port. The router may grant another one. */
  readonly externalPort: number
  /** The requested lifetime. 0 deletes the mapping. */
  readonly lifetimeSeconds: number
}

export type PcpResponse = {
  readonly protocol: 'PCP' | 'NAT-PMP'
  /** Describes the result code, or is null on success. */
  readonly error: string | null
  readonly externalAddress?: string
  /** The granted mapping, in a successful response to a mapping request. */
  readonly mapping?: MappingRequest
  /** The nonce of the request, in a successful PCP MAP response. */
  readonly nonce?: Uint8Array
}

/** Names of the result codes from 1 upward (RFC 6887 section 7.4, RFC 6886 section 3.5). */
const COMMON_ERRORS = ['unsupported version', 'not authorized']
const ERRORS = {
  PCP: [...COMMON_ERRORS, 'malformed request', 'unsupported opcode', 'unsupported option'],
  'NAT-PMP': [...COMMON_ERRORS, 'network failure', 'out of resources', 'unsupported opcode'],
}
const IP_PROTOCOL_NUMBERS = { TCP: 6, UDP: 17 }

/** The NAT-PMP request for the external address (RFC 6886 section 3.2). */
export const NAT_PMP_ADDRESS_REQUEST = Uint8Array.of(0, 0)

/**
 * Returns a NAT-PMP mapping request (RFC 6886 section 3.3): version (1 byte), opcode (1), reserved (2),
 * internal port (2), external port (2), lifetime (4).
 */
export function encodeNatPmpMap(request: MappingRequest): Uint8Array {
  const view = new DataView(new ArrayBuffer(12))
  view.setUint8(1, request.transport === 'UDP' ? 1 : 2)
  view.setUint16(4, request.internalPort)
  view.setUint16(6, request.externalPort)
  view.setUint32(8, request.lifetimeSeconds)
  return new Uint8Array(view.buffer)
}

/**
 * Returns a PCP ANNOUNCE request, which is a bare header (RFC 6887 section 7.1): version (1 byte), opcode
 * (1), reserved (2), lifetime (4), IPv4-mapped client address (16).
 */
export function encodePcpAnnounce(clientAddress: string): Uint8Array {
  return Uint8Array.of(2, ...new Uint8Array(17), 0xff, 0xff, ...parseIPv4(clientAddress)!)
}

/**
 * Returns a PCP MAP request (RFC 6887 section 11.1): header (24 bytes), nonce (12), IP protocol (1), reserved
 * (3), internal port (2), external port (2), external address (16; `::ffff:0.0.0.0` for any).
 */
export function encodePcpMap(request: MappingRequest, clientAddress: string, nonce: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(60)
  const view = new DataView(bytes.buffer)
  bytes.set([...encodePcpAnnounce(clientAddress), ...nonce, IP_PROTOCOL_NUMBERS[request.transport]])
  view.setUint8(1, 1)
  view.setUint32(4, request.lifetimeSeconds)
  view.setUint16(40, request.internalPort)
  view.setUint16(42, request.externalPort)
  view.setUint16(54, 0xffff)
  return bytes
}

/** Decodes a response to any of the requests above. Returns null if it is malformed. */
export function decodePcpResponse(bytes: Uint8Array): PcpResponse | null {
  if (bytes.length < 8 || (bytes[0] !== 0 && bytes[0] !== 2)) return null
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const protocol = bytes[0] === 2 ? 'PCP' : 'NAT-PMP'
  const code = protocol === 'PCP' ? bytes[3]! : view.getUint16(2)
  if (code !== 0) return { protocol, error: ERRORS[protocol][code - 1] ?? `result code ${code}` }
  const success = { protocol, error: null } as const
  const mappingAt = (isTcp: boolean, portsOffset: number, lifetimeOffset: number): MappingRequest => ({
    transport: isTcp ? 'TCP' : 'UDP',
    internalPort: view.getUint16(portsOffset),
    externalPort: view.getUint16(portsOffset + 2),
    lifetimeSeconds: view.getUint32(lifetimeOffset),
  })
  // A response has the opcode of its request plus 128.
  const opcode = bytes[1]! - 128
  if (protocol === 'NAT-PMP') {
    if (opcode === 0 && bytes.length >= 12) return { ...success, externalAddress: formatIPv4(bytes, 8) }
    const isMapping = (opcode === 1 || opcode === 2) && bytes.length >= 16
    return isMapping ? { ...success, mapping: mappingAt(opcode === 2, 8, 12) } : null
  }
  if (opcode === 0 && bytes.length >= 24) return success
  if (opcode !== 1 || bytes.length < 60) return null
  const mapping = mappingAt(bytes[36] === IP_PROTOCOL_NUMBERS.TCP, 40, 4)
  return { ...success, mapping, nonce: bytes.subarray(24, 36), externalAddress: formatIPv4(bytes, 56) }
}
