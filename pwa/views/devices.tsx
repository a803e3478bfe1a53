// Settings section that lists the agent's paired devices, and pairs or revokes them.

import type { DeviceRow, Devices as Listed, PairingOffer } from '@skep/wire/agent/control.ts'
import { AGENTS_PATH } from '@skep/wire/agent/control-socket.ts'
import { formatPairingCode, pairingUrl, relayedPairingUrl } from '@skep/wire/agent/pairing.ts'
import { useEffect, useRef, useState } from 'preact/hooks'
import { send, showCommandError } from '../state/outbox.ts'
import { QrCode } from '../components/qr-code.tsx'
import { language, messages } from '../state/preferences.ts'
import { isServedByTracker, paired } from '../state/store.ts'

export function Devices() {
  const w = messages.value
  const [devices, know] = useState<readonly DeviceRow[]>([])
  const refresh = (): void =>
    void send({ command: 'devices' })
      .then((listed) => know((listed as Listed).devices))
      .catch(showCommandError)
  useEffect(refresh, [])
  return (
    <fieldset>
      <legend>{w.devices}</legend>
      <ul class="devices">
        {devices.map((device) => (
          <li key={device.name}>
            <span>
              <bdi>{device.name}</bdi>
              {device.current ? ` (${w.thisDevice})` : ''}
              <small>{device.connected ? w.connected : w.seen(when(device.seenAt))}</small>
            </span>
            <Revoke name={device.name} done={refresh} />
          </li>
        ))}
      </ul>
      <PairDevice done={refresh} />
    </fieldset>
  )
}

const when = (at: number): string =>
  new Date(at).toLocaleString(language.value, { dateStyle: 'medium', timeStyle: 'short' })

function Revoke({ name, done }: { name: string; done: () => void }) {
  const w = messages.value
  const dialog = useRef<HTMLDialogElement>(null)
  const revoke = (): void => void send({ command: 'revoke', device: name }).then(done).catch(showCommandError)
  return (
    <>
      <button type="button" aria-label={`${w.revoke}: ${name}`} onClick={() => dialog.current?.showModal()}>
        {w.revoke}
      </button>
      <dialog ref={dialog} aria-label={w.revokeQuestion}>
        <form method="dialog">
          <h2>{w.revokeQuestion}</h2>
          <p>
            <bdi>{name}</bdi>
          </p>
          <p>{w.revokeText}</p>
          <div class="actions">
            <button type="submit">{w.cancel}</button>
            <button type="submit" class="danger" onClick={revoke}>
              {w.revoke}
            </button>
          </div>
        </form>
      </dialog>
    </>
  )
}

/** Returns the origin for another device: the current one, unless it is loopback. */
const originFor = ({ origins }: PairingOffer): string =>
  /^(localhost|127\..*|\[::1\])$/.test(location.hostname) ? origins[0]! : location.origin

const NO_PAIRING_URL = { origin: '', address: '', isThere: false }

/** Returns the pairing URL for another device. `isThere` is true if other devices can reach it. */
function pairingUrlOf(offer: PairingOffer): typeof NO_PAIRING_URL {
  const { code, local, relay } = offer
  const origin = originFor(offer)
  const isDirectlyReachable = !(local && origin === offer.origins[0])
  // A client connected through the relay cannot tell whether the agent is directly reachable.
  if (relay === null || (isDirectlyReachable && paired.value?.key === undefined))
    return { origin, address: pairingUrl(origin, code), isThere: isDirectlyReachable }
  const cluster = isServedByTracker ? location.origin : relay.origin
  return {
    ...{
      origin: `${cluster}${AGENTS_PATH}`,
      address: relayedPairingUrl(cluster, code, relay.key),
      isThere: true,
    },
  }
}

function PairDevice({ done }: { done: () => void }) {
  const w = messages.value
  const dialog = useRef<HTMLDialogElement>(null)
  const [offer, know] = useState<PairingOffer | null>(null)
  const open = async (): Promise<void> => {
    know((await send({ command: 'pair' })) as PairingOffer)
    dialog.current?.showModal()
  }
  const { origin, address, isThere } = offer === null ? NO_PAIRING_URL : pairingUrlOf(offer)
  return (
    <>
      <button type="button" onClick={() => void open().catch(showCommandError)}>
        {w.pairAnother}
      </button>
      <dialog ref={dialog} aria-label={w.pairAnother} onClose={done}>
        <form method="dialog">
          <h2>{w.pairAnother}</h2>
          {offer === null ? null : !isThere ? (
            <p>{w.pairLocal}</p>
          ) : (
            <>
              <p>{w.pairScan}</p>
              <QrCode text={address} name={w.pairCode} />
              <p>{w.pairEnter}</p>
            </>
          )}
          {offer === null ? null : (
            <p class="spoken">
              <span>{origin}</span> <strong>{formatPairingCode(offer.code)}</strong>
            </p>
          )}
          <div class="actions">
            <button type="submit">{w.close}</button>
          </div>
        </form>
      </dialog>
    </>
  )
}
