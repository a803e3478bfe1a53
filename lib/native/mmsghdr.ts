// The layouts of the structs that sendmmsg(2) and recvmmsg(2) use on Linux. Importing them needs no FFI.

/** Size of struct mmsghdr and the offsets of its fields, in 32-bit words. */
export const HEADER_WORDS = 16
export const HEADER = {
  name: 0,
  nameLength: 2,
  vector: 4,
  vectorCount: 6,
  control: 8,
  controlLength: 10,
  length: 14,
}
/** Size of struct iovec and the offset of its length, in 32-bit words. */
export const VECTOR_WORDS = 4
export const VECTOR_LENGTH = 2
/** Size of struct cmsghdr in 32-bit words. The data of the control message follows it. */
export const CONTROL_HEADER_WORDS = 4
