// Thin wrappers for bpf(2): create and access maps, load programs and attach them to interfaces. All objects
// are file descriptors.

import { allocateFixedAddressBuffer, lastErrnoName, pointerTo, syscall4, writePointer } from './libc.ts'

const SYS_BPF = process.arch === 'x64' ? 321 : 280
const [MAP_CREATE, MAP_LOOKUP, MAP_UPDATE, MAP_DELETE, PROG_LOAD, LINK_CREATE] = [0, 1, 2, 3, 5, 28]
const PROG_TYPE_XDP = 6
const ATTACH_TYPE_XDP = 37
/** Size of the part of `union bpf_attr` that is filled in. */
const BPF_ATTR_BYTES = 160
const VERIFIER_LOG_BYTES = 65_536
/** BPF_F_NO_PREALLOC, which an LPM trie requires. */
const MAP_FLAG_NO_PREALLOC = 1

export const MAP_TYPE_HASH = 1
export const MAP_TYPE_ARRAY = 2
export const MAP_TYPE_LPM_TRIE = 11
export const MAP_TYPE_XSKMAP = 17

/** A failed bpf(2) call. `code` is the errno name, such as EPERM, and `step` names the operation. */
export class BpfError extends Error {
  readonly code: string
  constructor(step: string, code: string, more = '') {
    super(`${step} failed with ${code}${more}`)
    this.code = code
  }
}

const bpfAttrBuffer = allocateFixedAddressBuffer()

/** Calls bpf(2). `fill` writes the fields of `union bpf_attr` as 32-bit words. */
function bpf(step: string, command: number, fill: (words: Int32Array) => void): number {
  const { words, address } = bpfAttrBuffer
  words.fill(0, 0, BPF_ATTR_BYTES / 4)
  fill(words)
  const result = Number(syscall4(SYS_BPF, command, address, BPF_ATTR_BYTES))
  if (result < 0) throw new BpfError(step, lastErrnoName())
  return result
}

/** Creates a map and returns its file descriptor. */
export const createMap = (type: number, keyBytes: number, valueBytes: number, maxEntries: number): number =>
  bpf('creating a BPF map', MAP_CREATE, (words) =>
    words.set([
      type,
      keyBytes,
      valueBytes,
      maxEntries,
      type === MAP_TYPE_LPM_TRIE ? MAP_FLAG_NO_PREALLOC : 0,
    ]),
  )

export const setMapEntry = (map: number, key: ArrayBufferView, value: ArrayBufferView): void =>
  lookUpOrUpdateMapEntry(MAP_UPDATE, map, key, value)

/** Reads a map entry into `value`, which must have the map's value size. */
export const readMapEntry = (map: number, key: ArrayBufferView, value: ArrayBufferView): void =>
  lookUpOrUpdateMapEntry(MAP_LOOKUP, map, key, value)

/**
 * Looks up or updates a BPF map entry. `key` and `value` are parameters so that they are not
 * garbage-collected during the system call.
 */
function lookUpOrUpdateMapEntry(
  command: number,
  map: number,
  key: ArrayBufferView,
  value: ArrayBufferView,
): void {
  bpf('accessing a BPF map entry', command, (words) => {
    words[0] = map
    writePointer(words, 2, pointerTo(key))
    writePointer(words, 4, pointerTo(value))
  })
}

export function deleteMapEntry(map: number, key: ArrayBufferView): void {
  bpf('accessing a BPF map entry', MAP_DELETE, (words) => {
    words[0] = map
    writePointer(words, 2, pointerTo(key))
  })
}

/** Loads an XDP program of 8-byte instructions and returns its file descriptor. */
export function loadProgram(code: Uint8Array): number {
  const license = Buffer.from('Dual MIT/GPL\0')
  const log = Buffer.alloc(VERIFIER_LOG_BYTES)
  try {
    return bpf('loading the XDP program', PROG_LOAD, (words) => {
      words[0] = PROG_TYPE_XDP
      words[1] = code.length / 8
      writePointer(words, 2, pointerTo(code))
      writePointer(words, 4, pointerTo(license))
      words[6] = 1
      words[7] = log.length
      writePointer(words, 8, pointerTo(log))
    })
  } catch (error) {
    if (!(error instanceof BpfError)) throw error
    const verifierLog = log.toString('latin1').replace(/\0+$/, '').trim()
    throw new BpfError('loading the XDP program', error.code, verifierLog === '' ? '' : `:\n${verifierLog}`)
  }
}

/**
 * Attaches a program to an interface. It stays attached until the returned descriptor is closed, which also
 * happens if the process is killed.
 */
export const attachXdp = (program: number, interfaceIndex: number, flags: number): number =>
  bpf('attaching the XDP program', LINK_CREATE, (words) =>
    words.set([program, interfaceIndex, ATTACH_TYPE_XDP, flags]),
  )
