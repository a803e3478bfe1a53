// A torrent's options tab: labels, rate limits, sequential download and folder.

import { useState } from 'preact/hooks'
import { FolderBrowser } from '../components/browse.tsx'
import { Labels } from '../components/forms/labels.tsx'
import { RateLimitSelect } from '../components/forms/rate.tsx'
import { Switch } from '../components/switch.tsx'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { rowOf } from '../state/store.ts'

export function Options({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)!.value
  const t = messages.value
  const [moving, setMoving] = useState(false)
  const [problem, setProblem] = useState('')
  const act = (promise: Promise<unknown>): void => {
    setProblem('')
    promise.catch((error: Error) => setProblem(error.message))
  }
  const torrents = [infoHash]
  return (
    <div class="options">
      {row.slowed ? <p class="note">{lazyMessages.value.slowed}</p> : null}
      <Labels torrents={torrents} labels={row.labels} />
      <RateLimitSelect
        name={t.down}
        value={row.downLimit}
        onChange={(down) => act(send({ command: 'limit', torrents, down }))}
      />
      <RateLimitSelect
        name={t.up}
        value={row.upLimit}
        onChange={(up) => act(send({ command: 'limit', torrents, up }))}
      />
      <Switch
        name={t.sequential}
        on={row.sequential}
        onChange={(sequential) => act(send({ command: 'prioritize', torrent: infoHash, sequential }))}
      />
      <div class="field">
        <span>
          {t.folder}: <bdi>{row.folder}</bdi>
        </span>
        <button type="button" aria-expanded={moving} onClick={() => setMoving(!moving)}>
          {t.move}
        </button>
      </div>
      <p class="problem" role="alert">
        {problem}
      </p>
      {moving ? (
        <FolderBrowser
          description={t.move}
          name={t.moveHere}
          files={false}
          onChange={(folder) => {
            setMoving(false)
            act(send({ command: 'move', torrent: infoHash, folder }))
          }}
          onError={setProblem}
        />
      ) : null}
    </div>
  )
}
