// Resolves the host names of other replicas, and falls back to the IP address at which each name was last
// reached. The addresses are saved in the data directory, so a replica can restart while DNS is down.
//
// Every dial asks DNS first, so that it finds a moved replica. A saved address does not expire, because the
// connection is authenticated anyway.

import { ADDRCONFIG } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { isIP, type LookupFunction } from 'node:net'
import { awaitOrTimeOut, shareNextCall } from '@skep/runtime/concurrency.ts'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { IS_WINDOWS, rename } from '@skep/runtime/platform.ts'
import { tryDecodeJson } from '@skep/wire/json.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import * as v from 'valibot'

/** How long a dial waits for DNS if it has another address to use. */
const LOOKUP_WAIT_MS = 500
/** Maximum number of remembered host names. Those that were least recently used are dropped. */
const MAX_HOST_NAMES = 4096

/** The IP address of each host name. */
const savedAddressesSchema = v.record(
  v.string(),
  v.pipe(
    v.string(),
    v.check((address) => isIP(address) !== 0),
  ),
)

export type ResolverOptions = {
  /** Path of the file with the saved addresses. A missing or damaged file counts as empty. */
  readonly path: string
  readonly warn: (message: string) => void
  /** Resolves to at least one IP address, or rejects. Defaults to the system's resolver. */
  readonly lookUp?: (host: string) => Promise<readonly string[]>
}

type Lookup = {
  readonly result: Promise<readonly string[]>
  /** The result, or undefined if the lookup fails or takes more than LOOKUP_WAIT_MS. */
  readonly promptResult: Promise<readonly string[] | undefined>
}

type HostName = {
  /** The IP address of the last connection that the replica with this name has accepted. */
  reachedAt?: string
  /** The result of the last lookup, unless it failed or the replica has since been reached elsewhere. */
  answer?: readonly string[] | undefined
  pendingLookup?: Lookup | undefined
  hasWarned?: boolean
}

export class HostResolver {
  private readonly options: ResolverOptions
  private readonly names = new Map<string, HostName>()
  private readonly saveSoon = shareNextCall(() => this.save())
  private hasSaveFailed = false

  constructor(options: ResolverOptions) {
    this.options = options
    for (const [host, address] of Object.entries(readSavedAddresses(options.path)))
      this.entryOf(host).reachedAt = address
  }

  /** The `lookup` option of `net.connect`. */
  readonly lookup: LookupFunction = (host, { all }, done) =>
    void this.resolve(host).then(
      (addresses) => {
        const found = addresses.map((address) => ({ address, family: isIP(address) }))
        if (all) done(null, found)
        else done(null, found[0]!.address, found[0]!.family)
      },
      (error: Error) => done(error, ''),
    )

  /** Returns the IP addresses to dial. Rejects if the lookup fails and `host` has never been reached. */
  async resolve(host: string): Promise<readonly string[]> {
    const name = this.entryOf(host)
    const { result, promptResult } = this.startOrJoinLookup(host, name)
    // If DNS works but is always slow, the previous answer still leads to a replica that has moved.
    const addresses = (await promptResult) ?? name.answer
    if (addresses !== undefined) return addresses
    if (name.reachedAt === undefined) return await result
    if (!name.hasWarned)
      this.options.warn(`cannot resolve ${host} now; dialing its last address ${name.reachedAt}`)
    name.hasWarned = true
    return [name.reachedAt]
  }

  /** Records that the replica named `host` has accepted a connection at the IP address `address`. */
  async recordReached(host: string, address: string): Promise<void> {
    if (isIP(host) !== 0 || address === '') return
    const name = this.entryOf(host)
    if (!name.answer?.includes(address)) name.answer = undefined
    if (name.reachedAt === address && !this.hasSaveFailed) return
    name.reachedAt = address
    await this.saveSoon()
  }

  /**
   * Returns true if DNS has answered that `host` is not at `address`. While there is no answer, each call
   * asks DNS again in the background.
   */
  isContradictedByDns(host: string, address: string): boolean {
    if (isIP(host) !== 0) return false
    const name = this.entryOf(host)
    if (name.answer === undefined) this.startOrJoinLookup(host, name)
    return name.answer?.includes(address) === false
  }

  /**
   * A lookup cannot be canceled, so all dials of a name share one. Otherwise they would queue without limit
   * while DNS hangs. libuv gives lookups at most half of its threads, which leaves the others to the log.
   */
  private startOrJoinLookup(host: string, name: HostName): Lookup {
    if (name.pendingLookup !== undefined) return name.pendingLookup
    const result = (this.options.lookUp ?? lookUpWithSystem)(host)
    const settled = result
      .catch(() => undefined)
      .then((answer) => {
        name.pendingLookup = undefined
        name.answer = answer
        if (answer !== undefined) name.hasWarned = false
        return answer
      })
    name.pendingLookup = { result, promptResult: awaitOrTimeOut(LOOKUP_WAIT_MS, settled) }
    return name.pendingLookup
  }

  private entryOf(host: string): HostName {
    const name = this.names.get(host) ?? {}
    this.names.delete(host)
    this.names.set(host, name)
    dropOldestBeyond(this.names, MAX_HOST_NAMES)
    return name
  }

  /** Replaces the file. After a failure, the next connection tries again. */
  private async save(): Promise<void> {
    const { path, warn } = this.options
    const saved = Object.fromEntries([...this.names].map(([host, { reachedAt }]) => [host, reachedAt]))
    try {
      await writeFile(`${path}.part`, `${JSON.stringify(saved, null, 2)}\n`, { mode: 0o600, flush: true })
      await rename(`${path}.part`, path)
      this.hasSaveFailed = false
    } catch (error) {
      if (!this.hasSaveFailed)
        warn(`cannot save ${path}, so this replica may need DNS at its next start: ${errorMessageOf(error)}`)
      this.hasSaveFailed = true
    }
  }
}

function readSavedAddresses(path: string): Record<string, string> {
  try {
    return tryDecodeJson(savedAddressesSchema, readFileSync(path)) ?? {}
  } catch {
    return {}
  }
}

/** Uses the same hints as `net.connect`. */
async function lookUpWithSystem(host: string): Promise<readonly string[]> {
  return (await lookup(host, { all: true, hints: IS_WINDOWS ? 0 : ADDRCONFIG })).map(({ address }) => address)
}
