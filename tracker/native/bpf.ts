// Thin wrappers for bpf(2): create and access maps, load programs and attach them to interfaces. All objects
// are file descriptors.

import { addressOf, allocatePinned, errorName, putAddress, syscall4 } from './libc.ts'

const SYS_BPF = process.arch === 'x64' ? 321 : 280
const [MAP_CREATE, MAP_LOOKUP, MAP_UPDATE, MAP_DELETE, PROG_LOAD, LINK_CREATE] = [0, 1, 2, 3, 5, 28]
const PROG_TYPE_XDP = 6
const ATTACH_XDP = 37
/** Size of the part of `union bpf_attr` that is filled in. */
const ATTRIBUTE_BYTES = 160
const LOG_BYTES = 65_536
/** BPF_F_NO_PREALLOC, which an LPM trie requires. */
const NO_PREALLOC = 1

export const MAP_TYPE_HASH = 1
export const MAP_TYPE_ARRAY = 2
export const LPM_TRIE = 11
export const XSKMAP = 17

/** A failed bpf(2) call. `code` is the errno name, such as EPERM, and `step` names the operation. */
export class BpfError extends Error {
  readonly code: string
  constructor(step: string, code: string, more = '') {
    super(`${step} failed with ${code}${more}`)
    this.code = code
  }
}

const attributes = allocatePinned()

/** Calls bpf(2). `fill` writes the fields of `union bpf_attr` as 32-bit words. */
function bpf(step: string, command: number, fill: (words: Int32Array) => void): number {
  const { words, address } = attributes
  words.fill(0, 0, ATTRIBUTE_BYTES / 4)
  fill(words)
  const result = Number(syscall4(SYS_BPF, command, address, ATTRIBUTE_BYTES))
  if (result < 0) throw new BpfError(step, errorName())
  return result
}

/** Creates a map and returns its file descriptor. */
export const createMap = (type: number, keyBytes: number, valueBytes: number, maxEntries: number): number =>
  bpf('creating a BPF map', MAP_CREATE, (words) =>
    words.set([type, keyBytes, valueBytes, maxEntries, type === LPM_TRIE ? NO_PREALLOC : 0]),
  )

export const setEntry = (map: number, key: ArrayBufferView, value: ArrayBufferView): void =>
  runEntryCommand(MAP_UPDATE, map, key, value)

/** Reads a map entry into `value`, which must have the map's value size. */
export const readEntry = (map: number, key: ArrayBufferView, value: ArrayBufferView): void =>
  runEntryCommand(MAP_LOOKUP, map, key, value)

/**
 * Looks up or updates a BPF map entry. `key` and `value` are parameters so that they are not
 * garbage-collected during the system call.
 */
function runEntryCommand(command: number, map: number, key: ArrayBufferView, value: ArrayBufferView): void {
  bpf('accessing a BPF map entry', command, (words) => {
    words[0] = map
    putAddress(words, 2, addressOf(key))
    putAddress(words, 4, addressOf(value))
  })
}

export function deleteEntry(map: number, key: ArrayBufferView): void {
  bpf('accessing a BPF map entry', MAP_DELETE, (words) => {
    words[0] = map
    putAddress(words, 2, addressOf(key))
  })
}

/** Loads an XDP program of 8-byte instructions and returns its file descriptor. */
export function loadProgram(code: Uint8Array): number {
  const license = Buffer.from('Dual MIT/GPL\0')
  const log = Buffer.alloc(LOG_BYTES)
  try {
    return bpf('loading the XDP program', PROG_LOAD, (words) => {
      words[0] = PROG_TYPE_XDP
      words[1] = code.length / 8
      putAddress(words, 2, addressOf(code))
      putAddress(words, 4, addressOf(license))
      words[6] = 1
      words[7] = log.length
      putAddress(words, 8, addressOf(log))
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
    words.set([program, interfaceIndex, ATTACH_XDP, flags]),
  )
