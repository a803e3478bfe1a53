// The announce URLs that the tracker reports, with buttons to copy them.

import { PASSKEY_PLACEHOLDER } from '@skep/wire/tracker/public-urls.ts'
import { CopyButton } from '../components/copy-button.tsx'
import { withPageHost } from '../model/cluster.ts'
import { clusterMessages } from './state/language.ts'
import { clusterStatus } from './state/watch.ts'

/** Shows the public URLs, or those of a passkey. */
export function AnnounceUrls({ passkey }: { passkey?: string }) {
  const t = clusterMessages.value
  const { announceUrls = [], passkeyUrls = [], publicUrls, passkeys } = clusterStatus.value
  const reported = passkey
    ? passkeyUrls.map((url) => url.replace(PASSKEY_PLACEHOLDER, passkey))
    : announceUrls
  const urls = reported.map((url) => withPageHost(url, location.hostname))
  if (urls.length === 0) return null
  return (
    <section class="urls">
      <div class="field">
        <h2>{t.announceUrls}</h2>
        {/* Clients treat a blank line between URLs as a tier separator. */}
        <CopyButton text={urls.join('\n\n')} name={t.copyAll} />
      </div>
      <p class="hint">
        {passkey ? t.passkeyUrlsText : passkeys === 'PASSKEY_MODE_REQUIRED' ? t.urlsNeedPasskey : t.urlsText}{' '}
        {!publicUrls && t.noPublicUrl}
      </p>
      <ul class="entries" aria-label={t.announceUrls}>
        {urls.map((url) => (
          <li key={url}>
            <code>{url}</code> <CopyButton text={url} />
          </li>
        ))}
      </ul>
    </section>
  )
}
