// Plays or saves a torrent's file. Audio and video stream while downloading, from a temporary URL, and the
// agent prioritizes the pieces being played. Through the relay there is no URL, so the file is downloaded
// over the control connection (download.ts).

import type { Media } from '@skep/wire/agent/control.ts'
import { useEffect, useRef, useState } from 'preact/hooks'
import { formatPercent } from '../model/format.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send, showCommandError } from '../state/outbox.ts'
import { language } from '../state/preferences.ts'
import { currentPairedAgent } from '../state/store.ts'
import { Icon } from './icon.tsx'

const PLAYABLE_EXTENSIONS = /\.(mp4|m4v|webm|mkv|mov|mp3|m4a|ogg|oga|opus|flac|wav)$/i
/** True if the file can be streamed while it downloads, which is not possible through the relay. */
export const isPlayable = (path: string): boolean =>
  currentPairedAgent.value?.key === undefined && PLAYABLE_EXTENSIONS.test(path)

const AUDIO_EXTENSIONS = /\.(mp3|m4a|ogg|oga|opus|flac|wav)$/i

type Props = { readonly infoHash: string; readonly file: number; readonly path: string }

export function Play({ infoHash, file, path }: Props) {
  const t = lazyMessages.value
  const canPlay = PLAYABLE_EXTENSIONS.test(path)
  const dialog = useRef<HTMLDialogElement>(null)
  const abortRef = useRef<AbortController>(null)
  const [address, setAddress] = useState('')
  const [progress, setProgress] = useState(0)
  const isRelayed = currentPairedAgent.value?.key !== undefined
  // Navigating back unmounts the screen without closing the dialog, so abort here.
  useEffect(() => () => abortRef.current?.abort(), [])
  const fetchAll = async (): Promise<void> => {
    const end = new AbortController()
    abortRef.current = end
    setProgress(0)
    dialog.current?.showModal()
    const { downloadFile: fetched } = await import('../state/download.ts')
    const all = await fetched({ torrent: infoHash, file, onProgress: setProgress, signal: end.signal })
    if (all === null) return
    const url = URL.createObjectURL(all)
    end.signal.addEventListener('abort', () => URL.revokeObjectURL(url))
    setAddress(url)
  }
  const open = async (): Promise<void> => {
    if (isRelayed) return await fetchAll()
    const media = (await send({ command: 'media', torrent: infoHash, file })) as Media
    if (!canPlay) return startBrowserDownload(media.path, fileNameOf(path))
    setAddress(media.path)
    dialog.current?.showModal()
  }
  const fail = (error: Error): void => {
    dialog.current?.close()
    showCommandError(error)
  }
  return (
    <>
      <button
        type="button"
        class="icon-button"
        aria-label={`${canPlay ? t.play : lazyMessages.value.save}: ${path}`}
        onClick={() => void open().catch(fail)}
      >
        <Icon name={canPlay ? 'resume' : 'down'} />
      </button>
      <dialog
        ref={dialog}
        class={canPlay ? 'player' : ''}
        aria-label={path}
        onClose={() => {
          abortRef.current?.abort()
          setAddress('')
        }}
      >
        <PlayerContent path={path} address={address} progress={progress} />
        <form method="dialog" class="actions">
          {address === '' ? null : (
            <a class="button-like" href={address} download={fileNameOf(path)}>
              {lazyMessages.value.save}
            </a>
          )}
          {address === '' || isRelayed ? null : (
            <a class="button-like" href={address} target="_blank" rel="noreferrer">
              {t.openInPlayer}
            </a>
          )}
          <button type="submit">{t.close}</button>
        </form>
      </dialog>
    </>
  )
}

function PlayerContent({
  path,
  address,
  progress: share,
}: {
  path: string
  address: string
  progress: number
}) {
  if (address === '')
    return (
      <label>
        {lazyMessages.value.relayProgress(formatPercent(share, language.value))}
        <progress value={share} />
      </label>
    )
  if (!PLAYABLE_EXTENSIONS.test(path)) return <bdi>{fileNameOf(path)}</bdi>
  return AUDIO_EXTENSIONS.test(path) ? (
    // biome-ignore lint/a11y/useMediaCaption: only the tracks inside the file are available
    <audio src={address} controls autoplay />
  ) : (
    // biome-ignore lint/a11y/useMediaCaption: only the tracks inside the file are available
    <video src={address} controls autoplay playsInline />
  )
}

const fileNameOf = (path: string): string => path.slice(path.lastIndexOf('/') + 1)

function startBrowserDownload(href: string, download: string): void {
  Object.assign(document.createElement('a'), { href, download }).click()
}
