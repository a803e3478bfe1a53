// Drops the capabilities that AF_XDP needs, which an Internet-facing process should not keep. The process
// attaches the program, drops them, and re-executes itself with execve(2), inheriting only the open
// descriptors. Capabilities are per thread, and Node starts several threads before our code runs, so this is
// the only way to drop them everywhere. A failure to attach does not abort startup.

import { allocateFixedAddressBuffer, close, fcntl, prctl, prlimit, syscall4 } from '../../../native/libc.ts'
import { allFileDescriptorsOf, attach, type XdpAttachment } from './attach.ts'

/**
 * Environment variable that passes the attached XDP program's file descriptors across execve. It has no SKEP_
 * prefix because it is not an option.
 */
const XDP_FDS_ENV_VARIABLE = 'XDP_PLACE'
const F_SETFD = 2
const FD_CLOEXEC = 1
const [PR_SET_KEEPCAPS, PR_SET_NO_NEW_PRIVS, PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE] = [8, 38, 47, 2]
const CAP_IPC_LOCK = 14
/**
 * The Linux capabilities that AF_XDP needs, as bit masks: CAP_NET_ADMIN and CAP_NET_RAW in the low 32-bit
 * word, CAP_PERFMON and CAP_BPF in the high one.
 */
const XDP_CAPABILITY_MASKS = [(1 << 12) | (1 << 13), (1 << 6) | (1 << 7)] as const
const [SYS_CAPGET, SYS_CAPSET] = process.arch === 'x64' ? [125, 126] : [90, 91]
const CAPABILITY_VERSION = 0x20080522
const RLIMIT_MEMLOCK = 8

/**
 * Switches all threads from root to the user named by XDP_USER, before any command accesses files. Containers
 * grant capabilities only to root, while their volumes belong to that user. If `attaches` is true, this
 * thread keeps the capabilities for attaching. It also passes CAP_IPC_LOCK across execve, because a pod
 * cannot raise its memlock limit. Throws rather than remain root.
 */
export function switchFromRootToXdpUser(attaches: boolean): void {
  const user = process.env.XDP_USER!
  if (process.getuid!() !== 0) return
  prctl(PR_SET_KEEPCAPS, attaches ? 1 : 0, 0, 0, 0)
  try {
    process.setuid!(/^\d+$/.test(user) ? Number(user) : user)
  } catch (cause) {
    throw new Error(
      `cannot switch to user ${user} (XDP_USER): the user must exist, and the process needs CAP_SETUID`,
      { cause },
    )
  }
  if (process.getuid!() === 0) throw new Error(`XDP_USER is ${user}, but must be a non-root user`)
  updateCapabilitySets((sets) => {
    const lock = sets[1]! & (1 << CAP_IPC_LOCK)
    const [first, second] = [(sets[1]! & XDP_CAPABILITY_MASKS[0]) | lock, sets[4]! & XDP_CAPABILITY_MASKS[1]]
    sets.set([first, first, lock, second, second, 0])
  })
  prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, CAP_IPC_LOCK, 0, 0)
}

/**
 * Returns the XDP program's file descriptors that were inherited across execve, or null if there are none.
 * Throws the earlier error if attaching failed.
 */
export function inheritedAttachment(environment: NodeJS.ProcessEnv): XdpAttachment | null {
  const text = environment[XDP_FDS_ENV_VARIABLE]
  delete environment[XDP_FDS_ENV_VARIABLE]
  if (text === undefined) return null
  const attachment = JSON.parse(text) as XdpAttachment | string
  if (typeof attachment === 'string') throw new Error(attachment)
  for (const fd of allFileDescriptorsOf(attachment)) fcntl(fd, F_SETFD, FD_CLOEXEC)
  return attachment
}

/**
 * Attaches the XDP program, drops the Linux capabilities that this needs even if that failed, and re-executes
 * the process. Returns only if `signal` was aborted meanwhile. If execve fails, detaches the program and
 * throws.
 */
export async function attachDropCapsAndReexec(
  name: string,
  port: number,
  signal: AbortSignal,
): Promise<void> {
  let attachment: XdpAttachment | string
  try {
    attachment = attach(name, port)
  } catch (error) {
    attachment = (error as Error).message
  }
  const descriptors = typeof attachment === 'string' ? [] : allFileDescriptorsOf(attachment)
  try {
    // Let pending signal handlers run first, because execve would discard them.
    await new Promise(setImmediate)
    if (signal.aborted) return
    for (const fd of descriptors) fcntl(fd, F_SETFD, 0)
    raiseMemlockLimit()
    dropCapabilities()
    const environment = { ...process.env, [XDP_FDS_ENV_VARIABLE]: JSON.stringify(attachment) }
    const [program, ...args] = process.argv as [string, ...string[]]
    process.execve!(process.execPath, [program, ...process.execArgv, ...args], environment)
  } finally {
    for (const fd of descriptors) close(fd)
  }
}

/**
 * Raises the memlock limit as far as possible, because the AF_XDP packet buffers (UMEM) are locked memory.
 */
function raiseMemlockLimit(): void {
  const { words, address } = allocateFixedAddressBuffer()
  // struct rlimit has the soft and the hard limit. All bits set means unlimited.
  words.fill(-1, 0, 4)
  if (prlimit(0, RLIMIT_MEMLOCK, address, 0) === 0) return
  prlimit(0, RLIMIT_MEMLOCK, 0, address)
  words.copyWithin(0, 2, 4)
  prlimit(0, RLIMIT_MEMLOCK, address, 0)
}

/**
 * Removes the Linux capabilities that AF_XDP needs from all capability sets of this thread. no_new_privs
 * keeps root from regaining them in execve.
 */
function dropCapabilities(): void {
  updateCapabilitySets((sets) => {
    for (let i = 0; i < 6; i++) sets[i]! &= ~XDP_CAPABILITY_MASKS[i < 3 ? 0 : 1]
  })
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
}

/**
 * Modifies this thread's capabilities. `sets` holds the low words of the effective, permitted and inheritable
 * sets, followed by their high words.
 */
function updateCapabilitySets(change: (sets: Int32Array) => void): void {
  const { words, address } = allocateFixedAddressBuffer()
  words.set([CAPABILITY_VERSION, 0])
  syscall4(SYS_CAPGET, address, address + 64, 0)
  change(words.subarray(16, 22))
  syscall4(SYS_CAPSET, address, address + 64, 0)
}
