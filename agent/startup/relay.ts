// Connects the agent to a tracker cluster's relay, so that paired devices can reach it from anywhere. The
// agent's relay key is generated at the first start. Passkeys in relay URLs are never shown.

import { join } from 'node:path'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import { decodeKey, encodeKey } from '@skep/wire/agent/agent-relay.ts'
import type { PairingOffer } from '@skep/wire/agent/control.ts'
import { RELAY_PATH } from '@skep/wire/agent/control-socket.ts'
import { skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import type { RelayClient } from '../api/relay-connection.ts'
import type { RelaySessionOptions } from '../api/relayed-session.ts'
import type { Network } from '../network/network.ts'
import type { AgentConfig } from '../options.ts'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'
import { loadAnnounceSigner } from './client-key.ts'

export type RunningRelay = {
  /** The relay origin and the agent's public key, for pairing offers. */
  readonly pairingInfo: NonNullable<PairingOffer['relay']>
  readonly client: RelayClient
}

/**
 * Opens the relay connection, or returns null if no relay is configured. Rejects with a `UsageError` for an
 * invalid key file.
 */
export async function connectToRelayIfConfigured(
  { relays, dataDir, clientKeyFile }: AgentConfig,
  sessionOptions: Omit<RelaySessionOptions, 'agentPrivateKey'>,
  network: Network,
  log: Logger,
): Promise<RunningRelay | null> {
  if (relays.length === 0) return null
  // Only an agent with a relay needs these modules and their cryptography.
  const { RelayClient } = await import('../api/relay-connection.ts')
  const { newSecret, publicKeyOf } = await import('@skep/wire/crypto/noise.ts')
  const agentPrivateKey = await loadOrCreateRelayPrivateKey(join(dataDir, 'relay-key'), newSecret)
  const signer = await loadAnnounceSigner(clientKeyFile, true)
  const relayUrlFactories = relays.map((relayUrl) => {
    const { origin } = new URL(relayUrl)
    const passkey = skepPasskeyOf(relayUrl)
    const url = `${origin}${passkey === null ? '' : `/t/${passkey}`}${RELAY_PATH}`
    return (): string =>
      (passkey === null && signer !== null ? signer.signUrl(url) : url).replace(/^http/, 'ws')
  })
  let lastReason = ''
  const client = new RelayClient({
    network,
    sessionOptions: { ...sessionOptions, agentPrivateKey },
    relayUrlFactories,
    onConnectionStatus: (reached, reason) => {
      if (lastReason === reason && !reached) return
      lastReason = reason
      if (reached) log.info('connected to the relay')
      else log.warn({ reason }, 'the relay is unavailable; retrying')
    },
  })
  const { origin } = new URL(relays[0]!)
  return { pairingInfo: { origin, key: encodeKey(publicKeyOf(agentPrivateKey)) }, client }
}

async function loadOrCreateRelayPrivateKey(path: string, newSecret: () => Uint8Array): Promise<Uint8Array> {
  const text = (await readFileIfExists(path))?.toString().trim()
  if (text === undefined) {
    const secret = newSecret()
    await writeFileAtomic(path, `${encodeKey(secret)}\n`)
    return secret
  }
  const secret = decodeKey(text)
  if (secret !== null) return secret
  throw new UsageError(
    `${path} contains no valid key; fix it, or delete it and pair the relayed devices again`,
  )
}
