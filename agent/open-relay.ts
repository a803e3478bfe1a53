// The way to this agent through a tracker cluster, as its options have it: the agent's key, which is made at
// the first start, and where to dial. Refuses: to show a ticket that stands in a URL.

import { join } from 'node:path'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import { keyText, readKey } from '@skep/wire/agent-relay.ts'
import { ticketOf } from '@skep/wire/announce-url.ts'
import type { PairingOffer } from '@skep/wire/control.ts'
import { RELAY_PATH } from '@skep/wire/control-socket.ts'
import { newSecret, publicOf } from '@skep/wire/noise.ts'
import { openSigner } from './client-key.ts'
import { RelayLine } from './control/relay-line.ts'
import type { Calls } from './control/relayed-page.ts'
import { readWhole, writeWhole } from './files.ts'
import type { AgentConfig } from './options.ts'

export type OpenRelay = {
  /** For pages. */
  readonly place: NonNullable<PairingOffer['relay']>
  readonly line: RelayLine
}

/** Null: none was named. Rejects: UsageError. */
export async function openRelay(
  { relays, dataDir, clientKeyFile }: AgentConfig,
  calls: Omit<Calls, 'secret'>,
  log: Logger,
): Promise<OpenRelay | null> {
  if (relays.length === 0) return null
  const secret = await openSecret(join(dataDir, 'relay-key'))
  const signer = await openSigner(clientKeyFile, true)
  const urls = relays.map((said) => {
    const { origin } = new URL(said)
    const ticket = ticketOf(said)
    const url = `${origin}${ticket === null ? '' : `/t/${ticket}`}${RELAY_PATH}`
    return (): string => (ticket === null && signer !== null ? signer.url(url) : url).replace(/^http/, 'ws')
  })
  let told = ''
  const line = new RelayLine({
    calls: { ...calls, secret },
    urls,
    note: (reached, reason) => {
      if (told === reason && !reached) return
      told = reason
      if (reached) log.info('connected to the relay')
      else log.warn({ reason }, 'the relay is unavailable; retrying')
    },
  })
  const { origin } = new URL(relays[0]!)
  return { place: { origin, key: keyText(publicOf(secret)) }, line }
}

async function openSecret(path: string): Promise<Uint8Array> {
  const text = (await readWhole(path))?.toString().trim()
  if (text === undefined) {
    const secret = newSecret()
    await writeWhole(path, `${keyText(secret)}\n`)
    return secret
  }
  const secret = readKey(text)
  if (secret !== null) return secret
  throw new UsageError(
    `${path} contains no valid key; fix it, or delete it and pair the relayed devices again`,
  )
}
