// Lists, creates and revokes the passkeys of a private tracker.

import type {
  ListPasskeysResponseJson,
  PasskeyJson,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { useEffect, useState } from 'preact/hooks'
import { ConfirmButton } from '../components/confirm-button.tsx'
import { CopyButton } from '../components/copy-button.tsx'
import { AddField } from '../components/forms/fields.tsx'
import { announceUrlWithPasskey } from '../model/cluster.ts'
import { formatBytes, formatDate, formatDuration } from '../model/format.ts'
import { language } from '../state/preferences.ts'
import { callClusterApi, reportOutcome } from './state/api.ts'
import { clusterMessages } from './state/language.ts'
import { instances } from './state/watch.ts'
import { Pager } from './swarms.tsx'

const PAGE_SIZE = 25
/** Timeout of a change, which waits for a commit, in milliseconds. */
const CHANGE_TIMEOUT_MS = 15_000

export function Passkeys() {
  const t = clusterMessages.value
  const leader = instances.value.find(({ role }) => role === 'leader')
  /** Stack of page tokens, ending with that of the current page. A new array reloads the page. */
  const [pages, setPages] = useState<readonly string[]>([''])
  const [page, setPage] = useState<ListPasskeysResponseJson | Error | null>(null)
  const [created, setCreated] = useState<{ name: string; text: string } | null>(null)
  useEffect(() => {
    callClusterApi('ListPasskeys', { pageSize: PAGE_SIZE, pageToken: pages.at(-1) }, leader?.name).then(
      setPage,
      setPage,
    )
  }, [pages, leader?.name])
  const change = async (method: 'AddPasskey' | 'RevokePasskey', name: string): Promise<void> => {
    const response = await callClusterApi(method, { name }, leader?.name, CHANGE_TIMEOUT_MS)
    setCreated('text' in response ? { name, text: response.text! } : null)
    setPages([...pages])
  }
  const { passkeys = [], nextPageToken = '' } = page instanceof Error || page === null ? {} : page
  const url = created && announceUrlWithPasskey(leader?.status ?? {}, location.hostname, created.text)
  return (
    <section aria-labelledby="passkeys" aria-busy={page === null}>
      <h2 id="passkeys">{t.passkeys}</h2>
      {leader?.status?.passkeys === 'PASSKEY_MODE_OFF' && <p class="hint">{t.passkeysOff}</p>}
      <AddField name={t.newPasskey} onAdd={(name) => change('AddPasskey', name)} />
      {url && (
        <div class="note field" role="status">
          <span>
            {t.passkeyCreated(created.name)}
            <br />
            <code>{url}</code>
          </span>
          <CopyButton text={url} />
        </div>
      )}
      {page instanceof Error && <p class="problem">{page.message}</p>}
      <ul class="rows" aria-label={t.passkeys}>
        {passkeys
          .toSorted((a, b) => a.name!.localeCompare(b.name!))
          .map((passkey) => (
            <PasskeyRow
              key={passkey.name}
              passkey={passkey}
              onRevoke={() =>
                reportOutcome(change('RevokePasskey', passkey.name!), t.passkeyRevoked(passkey.name!))
              }
            />
          ))}
      </ul>
      {(pages.length > 1 || nextPageToken !== '') && (
        <Pager
          onPrevious={pages.length === 1 ? null : () => setPages(pages.slice(0, -1))}
          onNext={nextPageToken === '' ? null : () => setPages([...pages, nextPageToken])}
        />
      )}
    </section>
  )
}

function PasskeyRow({ passkey, onRevoke }: { passkey: PasskeyJson; onRevoke: () => void }) {
  const t = clusterMessages.value
  const { name, expiresAt, uploadedBytes, downloadedBytes, seenSecondsAgo } = passkey
  const size = (bytes = '0'): string => formatBytes(Number(bytes), language.value)
  return (
    <li class="passkey">
      <bdi class="name">{name}</bdi>
      <span class="details">
        <span>↑ {size(uploadedBytes)}</span>
        <span>↓ {size(downloadedBytes)}</span>
        <span>
          {seenSecondsAgo === undefined ? t.neverUsed : t.ago(formatDuration(Number(seenSecondsAgo)))}
        </span>
        {Number(expiresAt) > 0 && (
          <span>{t.expires(formatDate(Number(expiresAt) * 1000, language.value))}</span>
        )}
      </span>
      <ConfirmButton
        icon="remove"
        name={t.revoke}
        question={t.revokeQuestion(name!)}
        text={t.revokeText}
        onConfirm={onRevoke}
      />
    </li>
  )
}
