// AF_XDP needs rights that no process should keep that answers the Internet: this one attaches, gives them
// up, and becomes the same program anew (execve(2)), which has the open descriptors and nothing else.
// Capabilities belong to threads, and Node has several before any of our code runs: no other way takes them
// from all of them. Refuses: to end the start when it cannot be had.

import { close, fcntl, pin, prctl, prlimit, syscall4 } from '../../native/libc.ts'
import { attach, descriptorsOf, type XdpPlace } from './attach.ts'

/** The variable in which the place is handed on. Not named SKEP_: it is no option. */
const HANDED = 'XDP_PLACE'
const F_SETFD = 2
const FD_CLOEXEC = 1
const [PR_SET_KEEPCAPS, PR_SET_NO_NEW_PRIVS, PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE] = [8, 38, 47, 2]
const CAP_IPC_LOCK = 14
/** CAP_NET_ADMIN, CAP_NET_RAW; CAP_PERFMON, CAP_BPF: bits of the first and of the second word of a set. */
const RIGHTS = [(1 << 12) | (1 << 13), (1 << 6) | (1 << 7)] as const
const [SYS_CAPGET, SYS_CAPSET] = process.arch === 'x64' ? [125, 126] : [90, 91]
const CAPABILITY_VERSION = 0x20080522
const RLIMIT_MEMLOCK = 8

/**
 * Containers give capabilities to root alone, and their volumes belong to the user that XDP_USER names: all
 * threads become that one, before any command reads or writes. With `attaches` this thread keeps the rights
 * for it, and hands CAP_IPC_LOCK on to the next program, since a pod cannot ask for more lockable memory.
 * Throws rather than stay root.
 */
export function becomeUser(attaches: boolean): void {
  const user = process.env.XDP_USER!
  if (process.getuid!() !== 0) return
  prctl(PR_SET_KEEPCAPS, attaches ? 1 : 0, 0, 0, 0)
  try {
    process.setuid!(/^\d+$/.test(user) ? Number(user) : user)
  } catch (cause) {
    throw new Error(`cannot become user ${user} (XDP_USER): it takes a known user and CAP_SETUID`, { cause })
  }
  if (process.getuid!() === 0) throw new Error(`XDP_USER is ${user}: name a user who is not root`)
  changeSets((sets) => {
    const lock = sets[1]! & (1 << CAP_IPC_LOCK)
    const [first, second] = [(sets[1]! & RIGHTS[0]) | lock, sets[4]! & RIGHTS[1]]
    sets.set([first, first, lock, second, second, 0])
  })
  prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, CAP_IPC_LOCK, 0, 0)
}

/** What this process was handed by the one it was; null: nothing. Throws why that one could not attach. */
export function handedPlace(environment: NodeJS.ProcessEnv): XdpPlace | null {
  const text = environment[HANDED]
  delete environment[HANDED]
  if (text === undefined) return null
  const place = JSON.parse(text) as XdpPlace | string
  if (typeof place === 'string') throw new Error(place)
  for (const fd of descriptorsOf(place)) fcntl(fd, F_SETFD, FD_CLOEXEC)
  return place
}

/**
 * Returns only when `signal` has aborted meanwhile. The rights go also where they were of no use. Throws what
 * execve says; the interface is as it was then.
 */
export async function becomeWithout(name: string, port: number, signal: AbortSignal): Promise<void> {
  let place: XdpPlace | string
  try {
    place = attach(name, port)
  } catch (error) {
    place = (error as Error).message
  }
  const descriptors = typeof place === 'string' ? [] : descriptorsOf(place)
  try {
    // A signal that came while it attached would be forgotten with this program.
    await new Promise(setImmediate)
    if (signal.aborted) return
    for (const fd of descriptors) fcntl(fd, F_SETFD, 0)
    lockMore()
    giveUpRights()
    const environment = { ...process.env, [HANDED]: JSON.stringify(place) }
    const [program, ...args] = process.argv as [string, ...string[]]
    process.execve!(process.execPath, [program, ...process.execArgv, ...args], environment)
  } finally {
    for (const fd of descriptors) close(fd)
  }
}

/** Packet memory is locked: as much as may be. */
function lockMore(): void {
  const { words, address } = pin()
  // struct rlimit: now, at most; all bits set is no limit.
  words.fill(-1, 0, 4)
  if (prlimit(0, RLIMIT_MEMLOCK, address, 0) === 0) return
  prlimit(0, RLIMIT_MEMLOCK, 0, address)
  words.copyWithin(0, 2, 4)
  prlimit(0, RLIMIT_MEMLOCK, address, 0)
}

/**
 * Out of every set of this thread, and with "no new privileges" the next program cannot get them back as
 * root.
 */
function giveUpRights(): void {
  changeSets((sets) => {
    for (let i = 0; i < 6; i++) sets[i]! &= ~RIGHTS[i < 3 ? 0 : 1]
  })
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
}

/** A set of this thread has two words: effective, permitted, inheritable; then their second halves. */
function changeSets(change: (sets: Int32Array) => void): void {
  const { words, address } = pin()
  words.set([CAPABILITY_VERSION, 0])
  syscall4(SYS_CAPGET, address, address + 64, 0)
  change(words.subarray(16, 22))
  syscall4(SYS_CAPSET, address, address + 64, 0)
}
