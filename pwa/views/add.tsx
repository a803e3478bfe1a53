// The screen for adding torrents from links, files or another app's share. Nothing starts until the user
// confirms.

import type { AddResult } from '@skep/wire/agent/control.ts'
import { linkLabel } from '@skep/wire/bittorrent/source-list.ts'
import { useState } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { Switch } from '../components/switch.tsx'
import { routeToFragment } from '../model/route.ts'
import { type LinkSource, parseTorrentLinks, type Source } from '../model/source.ts'
import { pendingFiles as files } from '../state/launch.ts'
import { send } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import '../styles/screens.css'

/** The agent's limit for a .torrent file. */
const MAX_TORRENT_MIB = 32

export function Add({ prefill }: { prefill: string }) {
  const waiting = files.value
  const t = messages.value
  const [text, setText] = useState(prefill)
  const [problem, setProblem] = useState('')
  const [choose, setChoose] = useState(false)
  const add = async (inputs: readonly TorrentInput[]): Promise<void> => {
    setProblem('')
    const { added, failed } = await addTorrents(inputs, choose ? 'metadata' : 'now')
    if (failed.length === 0) {
      location.hash = fragmentForAddedTorrents(added)
      return
    }
    // The links that failed stay in the field, to be corrected.
    const links = failed.flatMap(({ input }) => (input instanceof File ? [] : [linkOf(input)]))
    if (added.length > 0 && links.length > 0) setText(links.join('\n'))
    const lines = failed.map(
      ({ input, reason }) => `${input instanceof File ? input.name : linkLabel(linkOf(input))}: ${reason}`,
    )
    setProblem(
      [...(added.length > 0 ? [t.addedCount(added.length, inputs.length)] : []), ...lines].join('\n'),
    )
  }
  const submit = (event: Event): void => {
    event.preventDefault()
    if (waiting.length > 0) return void addFiles(waiting)
    const sources = parseTorrentLinks(text)
    if (sources.length === 0) setProblem(t.magnetOrUrl)
    else void add(sources)
  }
  const addFiles = async (chosen: Iterable<File>): Promise<void> => {
    files.value = []
    await add([...chosen])
  }
  return (
    <form class="add" aria-labelledby="title" onSubmit={submit}>
      <h1 id="title">{t.addTorrent}</h1>
      {waiting.length === 0 ? null : <p class="note">{t.torrentFiles(waiting.length)}</p>}
      <label hidden={waiting.length > 0}>
        {t.magnetOrUrl}
        <textarea
          rows={4}
          value={text}
          spellcheck={false}
          autocomplete="off"
          aria-invalid={problem !== ''}
          aria-describedby="problem"
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
      </label>
      <p id="problem" class="problem" role="alert">
        {problem}
      </p>
      <Switch name={t.chooseFiles} on={choose} onChange={setChoose} />
      <button type="submit" class="primary">
        <Icon name="down" /> {t.download}
      </button>
      <FilePicker onFiles={addFiles} />
      <a class="button-like" href="#/publish">
        <Icon name="up" /> {t.publish}
      </a>
    </form>
  )
}

type TorrentInput = LinkSource | File

const linkOf = (source: LinkSource): string => (source.kind === 'url' ? source.url : source.magnet)

/** Adds every input, also after a failure. Never rejects. */
async function addTorrents(inputs: readonly TorrentInput[], start: 'now' | 'metadata') {
  const added: AddResult[] = []
  const failed: { input: TorrentInput; reason: string }[] = []
  for (const input of inputs)
    try {
      const source = input instanceof File ? await readTorrentSource(input) : input
      added.push((await send({ command: 'add', source, start })) as AddResult)
    } catch (error) {
      failed.push({ input, reason: (error as Error).message })
    }
  return { added, failed }
}

/** Returns the URL fragment of the screen that shows the added torrents. */
function fragmentForAddedTorrents([first, second]: readonly AddResult[]): string {
  return first === undefined || second !== undefined
    ? routeToFragment({ screen: 'transfers' })
    : routeToFragment({ screen: 'torrent', infoHash: first.infoHash, tab: 'files' })
}

function FilePicker({ onFiles }: { onFiles: (files: Iterable<File>) => unknown }) {
  return (
    <label class="button-like">
      <Icon name="file" /> {messages.value.chooseFile}
      <input
        type="file"
        multiple
        accept=".torrent,application/x-bittorrent"
        onChange={({ currentTarget }) => void onFiles(currentTarget.files ?? [])}
      />
    </label>
  )
}

async function readTorrentSource(file: File): Promise<Source> {
  // The agent would close the connection, and the outbox would send the command again forever.
  if (file.size > MAX_TORRENT_MIB * 2 ** 20) throw new Error(messages.value.torrentTooLarge(MAX_TORRENT_MIB))
  const bytes = new Uint8Array(await file.arrayBuffer())
  let text = ''
  for (let at = 0; at < bytes.length; at += 8192)
    text += String.fromCharCode(...bytes.subarray(at, at + 8192))
  return { kind: 'torrent', torrent: btoa(text) }
}
