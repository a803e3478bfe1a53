// Provisions credentials for the agent that `skep start` runs: a client key, in case the tracker requires
// passkeys now or later, and a token with which the agent's web UI accesses the cluster. Both are written to
// files with mode 0600.

import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Code, ConnectError } from '@connectrpc/connect'
import type { ClusterClient } from '@skep/tracker/admin/client/client.ts'
import { fetchAllClientKeys } from '@skep/tracker/commands/ctl/pagination.ts'
import type { Settings } from '@skep/tracker/swarm/table/settings.ts'
import { TokenRole } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { localClientOf } from './shards.ts'

/** Just after an election, a follower may not know where to reach the leader. */
const MAX_RETRIES = 10
const RETRY_DELAY_MS = 250

export type AgentCredentialOptions = {
  /** Name of the replica. Each replica may have its own agent. */
  readonly replicaName: string
  readonly passkeys: Settings['passkeys']
  /** Local port of the control API. */
  readonly controlPort: number
  /**
   * The replica's own data directory. It holds the credentials, because they are valid only in its cluster.
   */
  readonly dataDir: string
  readonly networkKeyFile: string
}

/** File name and API operations for one kind of credential. */
type CredentialOperations = {
  readonly fileName: string
  readonly list: (client: ClusterClient) => Promise<readonly { readonly name: string }[]>
  readonly revoke: (client: ClusterClient, name: string) => Promise<unknown>
  readonly add: (client: ClusterClient, name: string) => Promise<{ readonly text: string }>
}

const CLIENT_KEY_OPERATIONS: CredentialOperations = {
  fileName: 'agent-client-key',
  list: fetchAllClientKeys,
  revoke: (client, name) => client.revokeKey({ name }),
  add: (client, name) => client.addKey({ name }),
}
/** The token for the agent's web UI. The admin role adds no risk, as the user already has the network key. */
const ADMIN_TOKEN_OPERATIONS: CredentialOperations = {
  fileName: 'agent-cluster-token',
  list: async (client) => (await client.listTokens({})).tokens,
  revoke: (client, name) => client.revokeToken({ name }),
  add: (client, name) => client.addToken({ name, role: TokenRole.ADMIN }),
}

/**
 * Returns the credential's name. A long replica name is cut to its end, which is the part that distinguishes
 * replicas.
 */
function agentCredentialNameOf({ replicaName }: AgentCredentialOptions): string {
  return `agent of ${replicaName.slice(-20)}`
}

/**
 * Returns the path of the client key file, creating the key if needed. Returns null on failure, which is
 * reported only if passkeys are enabled.
 */
export function ensureAgentKeyFile(
  options: AgentCredentialOptions,
  report: (text: string) => void,
): Promise<string | null> {
  return ensureCredentialFile(CLIENT_KEY_OPERATIONS, options, (reason) => {
    if (options.passkeys !== 'off')
      report(`this tracker uses passkeys, but creating a client key for the agent failed: ${reason}`)
  })
}

/** Returns the path of the token file, creating the token if needed. Reports a failure and returns null. */
export function ensureAgentTokenFile(
  options: AgentCredentialOptions,
  report: (text: string) => void,
): Promise<string | null> {
  return ensureCredentialFile(ADMIN_TOKEN_OPERATIONS, options, (reason) =>
    report(`the agent's web UI cannot show the cluster, because creating its token failed: ${reason}`),
  )
}

async function ensureCredentialFile(
  kind: CredentialOperations,
  options: AgentCredentialOptions,
  failed: (reason: string) => void,
  retries = MAX_RETRIES,
): Promise<string | null> {
  const path = join(options.dataDir, kind.fileName)
  const own = agentCredentialNameOf(options)
  try {
    const client = await localClientOf(options.controlPort, options.networkKeyFile)
    const exists = (await kind.list(client)).some(({ name }) => name === own)
    if (exists && existsSync(path)) return path
    if (exists) await kind.revoke(client, own)
    const { text } = await kind.add(client, own)
    rmSync(path, { force: true })
    writeFileSync(path, `${text}\n`, { mode: 0o600 })
    return path
  } catch (error) {
    const { code, rawMessage } = ConnectError.from(error)
    if (code === Code.Unavailable && retries > 0) {
      await sleep(RETRY_DELAY_MS)
      return await ensureCredentialFile(kind, options, failed, retries - 1)
    }
    failed(rawMessage)
    return null
  }
}
