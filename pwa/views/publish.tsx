// Torrents of one's own: a file or folder of the agent's machine is chosen, hashed and seeded from where it
// lies. Refuses: to know paths; the agent tells which folders it lets anybody see.

import type { Published } from '@skep/wire/control.ts'
import { useState } from 'preact/hooks'
import { progress, send } from '../commands.ts'
import { percent } from '../model/format.ts'
import { addressOf } from '../model/route.ts'
import { Browse } from '../parts/browse.tsx'
import { Icon } from '../parts/icon.tsx'
import { Switch } from '../parts/switch.tsx'
import { words } from '../preferences.ts'
import { agent } from '../store.ts'
import '../styles/screens.css'
import { laterWords } from '../words/later.ts'

export function Publish() {
  const w = words.value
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
        <Making path={chosen} complain={complain} back={() => choose(null)} />
      )}
    </section>
  )
}

type Chosen = {
  readonly path: string
  readonly complain: (problem: string) => void
  readonly back: () => void
}

/** Bytes; null: as fits the size. */
const PIECES = [null, ...[18, 20, 22, 24].map((power) => 2 ** power)]
const VERSIONS = ['v1', 'hybrid', 'v2'] as const
type Version = (typeof VERSIONS)[number]
const linesOf = (text: string): string[] => text.split(/\s+/).filter((line) => line !== '')

function Making({ path, complain, back }: Chosen) {
  const w = words.value
  const [isPrivate, keep] = useState(false)
  const [making, make] = useState(false)
  const [pieceLengthBytes, cut] = useState<number | null>(null)
  const [version, setVersion] = useState<Version>('v1')
  const own = (agent.value?.trackers ?? []).join('\n')
  const [trackers, announce] = useState(own)
  const publish = async (): Promise<void> => {
    complain('')
    make(true)
    try {
      const made = (await send({
        command: 'publish',
        path,
        private: isPrivate,
        version,
        ...(pieceLengthBytes === null ? {} : { pieceLengthBytes }),
        // Its own trackers the agent knows better: with tickets, and with whom else to tell.
        ...(trackers === own ? {} : { trackers: linesOf(trackers) }),
      })) as Published
      location.hash = addressOf({ screen: 'torrent', infoHash: made.infoHash, tab: 'files' })
    } catch (error) {
      make(false)
      complain((error as Error).message)
    }
  }
  return (
    <div class="add">
      <p>
        <bdi>{path}</bdi>
      </p>
      <Switch name={w.private} on={isPrivate} turn={keep} />
      <label>
        {w.trackers}
        <textarea
          rows={3}
          value={trackers}
          spellcheck={false}
          autocomplete="off"
          onInput={({ currentTarget }) => announce(currentTarget.value)}
        />
      </label>
      <PieceSize value={pieceLengthBytes} choose={cut} />
      <Format value={version} choose={setVersion} />
      {making ? (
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
  const later = laterWords.value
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
  const w = words.value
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
