// The screen for creating a torrent from a file or folder on the agent's machine, which is then seeded in
// place.

import type { Published } from '@skep/wire/agent/control.ts'
import { useState } from 'preact/hooks'
import { progress, send } from '../state/outbox.ts'
import { percent } from '../model/format.ts'
import { addressOf } from '../model/route.ts'
import { Browse } from '../components/browse.tsx'
import { Icon } from '../components/icon.tsx'
import { Switch } from '../components/switch.tsx'
import { messages } from '../state/preferences.ts'
import { agent } from '../state/store.ts'
import '../styles/screens.css'
import { lazyMessages } from '../state/lazy-messages.ts'

export function Publish() {
  const w = messages.value
  const [chosen, choose] = useState<string | null>(null)
  const [problem, complain] = useState('')
  return (
    <section class="publish" aria-labelledby="title">
      <div class="top">
        <a class="round back" href="#/add/" aria-label={w.back}>
          <Icon name="back" />
        </a>
        <h1 id="title">{w.publish}</h1>
      </div>
      <p class="problem" role="alert">
        {problem}
      </p>
      {chosen === null ? (
        <Browse about={w.publishText} name={w.choose} files={true} choose={choose} complain={complain} />
      ) : (
        <CreateForm path={chosen} complain={complain} back={() => choose(null)} />
      )}
    </section>
  )
}

type Chosen = {
  readonly path: string
  readonly complain: (problem: string) => void
  readonly back: () => void
}

/** Piece sizes in bytes. Null selects one automatically. */
const PIECES = [null, ...[18, 20, 22, 24].map((power) => 2 ** power)]
const VERSIONS = ['v1', 'hybrid', 'v2'] as const
type Version = (typeof VERSIONS)[number]
const linesOf = (text: string): string[] => text.split(/\s+/).filter((line) => line !== '')

function CreateForm({ path, complain, back }: Chosen) {
  const w = messages.value
  const [isPrivate, setPrivate] = useState(false)
  const [isCreating, setCreating] = useState(false)
  const [pieceLengthBytes, setPieceLength] = useState<number | null>(null)
  const [version, setVersion] = useState<Version>('v1')
  const own = (agent.value?.trackers ?? []).join('\n')
  const [trackers, setTrackers] = useState(own)
  const publish = async (): Promise<void> => {
    complain('')
    setCreating(true)
    try {
      const published = (await send({
        command: 'publish',
        path,
        private: isPrivate,
        version,
        ...(pieceLengthBytes === null ? {} : { pieceLengthBytes }),
        // Omit unchanged trackers, so that the agent uses its own full configuration, including passkeys.
        ...(trackers === own ? {} : { trackers: linesOf(trackers) }),
      })) as Published
      location.hash = addressOf({ screen: 'torrent', infoHash: published.infoHash, tab: 'files' })
    } catch (error) {
      setCreating(false)
      complain((error as Error).message)
    }
  }
  return (
    <div class="add">
      <p>
        <bdi>{path}</bdi>
      </p>
      <Switch name={w.private} on={isPrivate} turn={setPrivate} />
      <label>
        {w.trackers}
        <textarea
          rows={3}
          value={trackers}
          spellcheck={false}
          autocomplete="off"
          onInput={({ currentTarget }) => setTrackers(currentTarget.value)}
        />
      </label>
      <PieceSize value={pieceLengthBytes} choose={setPieceLength} />
      <Format value={version} choose={setVersion} />
      {isCreating ? (
        <p role="status">
          <progress value={progress.value ?? 0} aria-label={w.hashing} /> {w.hashing}{' '}
          {percent(progress.value ?? 0)}
        </p>
      ) : (
        <div class="actions">
          <button type="button" onClick={back}>
            {w.cancel}
          </button>
          <button type="button" class="main" onClick={() => void publish()}>
            {w.publish}
          </button>
        </div>
      )}
    </div>
  )
}

function Format({ value, choose }: { value: Version; choose: (version: Version) => void }) {
  const later = lazyMessages.value
  return (
    <>
      <label class="field">
        {later.format}
        <select value={value} onChange={({ currentTarget }) => choose(currentTarget.value as Version)}>
          {VERSIONS.map((each) => (
            <option key={each} value={each}>
              {later.formats[each]}
            </option>
          ))}
        </select>
      </label>
      <p class="hint">{later.formatText}</p>
    </>
  )
}

function PieceSize({ value, choose }: { value: number | null; choose: (bytes: number | null) => void }) {
  const w = messages.value
  return (
    <label class="field">
      {w.pieceSize}
      <select
        value={String(value)}
        onChange={({ currentTarget }) =>
          choose(currentTarget.value === 'null' ? null : Number(currentTarget.value))
        }
      >
        {PIECES.map((each) => (
          <option key={each} value={String(each)}>
            {each === null ? w.automatic : each < 2 ** 20 ? `${each / 2 ** 10} KiB` : `${each / 2 ** 20} MiB`}
          </option>
        ))}
      </select>
    </label>
  )
}
