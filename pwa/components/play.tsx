// Plays or saves a torrent's file. Audio and video stream while downloading, from a temporary URL, and the
// agent prioritizes the pieces being played.

import { useRef, useState } from 'preact/hooks'
import { lazyMessages } from '../state/lazy-messages.ts'
import { query, showCommandError } from '../state/outbox.ts'
import { agentOrigin } from '../state/store.ts'
import { IconButton } from './icon.tsx'

const PLAYABLE_EXTENSIONS = /\.(mp4|m4v|webm|mkv|mov|mp3|m4a|ogg|oga|opus|flac|wav)$/i

/** True if the file can be streamed while it downloads. */
export function isPlayable(path: string): boolean {
  return PLAYABLE_EXTENSIONS.test(path)
}

const AUDIO_EXTENSIONS = /\.(mp3|m4a|ogg|oga|opus|flac|wav)$/i

type Props = { readonly infoHash: string; readonly file: number; readonly path: string }

export function Play({ infoHash, file, path }: Props) {
  const t = lazyMessages.value
  const canPlay = isPlayable(path)
  const Player = AUDIO_EXTENSIONS.test(path) ? 'audio' : 'video'
  const dialog = useRef<HTMLDialogElement>(null)
  const [address, setAddress] = useState('')
  const open = async (): Promise<void> => {
    const media = await query({ command: 'media', torrent: infoHash, file })
    const url = `${agentOrigin()}${media.path}`
    if (!canPlay) return Object.assign(document.createElement('a'), downloadLink(url)).click()
    setAddress(url)
    dialog.current?.showModal()
  }
  return (
    <>
      <IconButton
        icon={canPlay ? 'resume' : 'down'}
        label={`${canPlay ? t.play : t.save}: ${path}`}
        onClick={() => void open().catch(showCommandError)}
      />
      <dialog ref={dialog} class="player" aria-label={path} onClose={() => setAddress('')}>
        {/* An agent on another site serves media only to CORS requests, whose origin it can check. */}
        {address !== '' && <Player crossOrigin="anonymous" src={address} controls autoplay playsInline />}
        <form method="dialog" class="actions">
          <a class="button-like" {...downloadLink(address)}>
            {t.save}
          </a>
          <a class="button-like" href={address} target="_blank" rel="noreferrer">
            {t.openInPlayer}
          </a>
          <button type="submit">{t.close}</button>
        </form>
      </dialog>
    </>
  )
}

/** Returns the attributes of a link that saves a media URL. The agent supplies the file name. */
function downloadLink(url: string) {
  return { href: `${url}?download`, download: '' }
}
