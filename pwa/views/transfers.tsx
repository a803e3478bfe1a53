// The transfers screen without the table. It loads the list only if there are torrents.

import type { ComponentChildren } from 'preact'
import { DemoHint } from '../components/demo-hint.tsx'
import { Lazy } from '../components/lazy.tsx'
import { PendingTorrents } from '../components/torrent-state.tsx'
import { pendingNames } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { agent, filterCounts } from '../state/store.ts'

export async function loadList() {
  return (await import('./transfer-list.tsx')).TransferList
}

/** `children` appear above the list. */
export function Transfers({ children }: { children: ComponentChildren }) {
  const t = messages.value
  return (
    <section aria-label={t.transfers}>
      <h1 class="visually-hidden">{t.transfers}</h1>
      {filterCounts.value.all > 0 ? (
        <Lazy load={loadList}>{children}</Lazy>
      ) : (
        <>
          {children}
          {pendingNames.value.length > 0 ? (
            <PendingTorrents />
          ) : agent.value ? (
            <EmptyListMessage />
          ) : (
            <div class="skeleton" aria-busy="true" />
          )}
        </>
      )}
    </section>
  )
}

function EmptyListMessage() {
  const t = messages.value
  return (
    <div class="empty">
      <svg viewBox="0 0 120 100" aria-hidden="true">
        <path d="M20 84c0-44 18-70 40-70s40 26 40 70z" />
        <path d="M31 50h58M25 67h70M41 33h38" />
        <path d="M52 84a8 10 0 0 1 16 0z" class="hive-entrance" />
      </svg>
      <h2>{t.emptyTitle}</h2>
      <p>{t.emptyText}</p>
      <DemoHint />
    </div>
  )
}
