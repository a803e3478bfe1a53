// The player, which fills the screen. Audio and video stream while downloading, from a temporary URL, and the
// agent prioritizes the pieces being played.

import type { FileRow } from '@skep/wire/agent/control.ts'
import { useEffect, useMemo, useState } from 'preact/hooks'
import { useModal } from '../../components/dialogs/dialog.tsx'
import { Icon, IconButton } from '../../components/icon.tsx'
import { Select } from '../../components/select.tsx'
import { type FileNode, visibleNodes } from '../../model/file-tree.ts'
import { mediaKindOf, subtitlesOf, toWebVtt } from '../../model/media.ts'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { query } from '../../state/outbox.ts'
import { agentUrl } from '../../state/store.ts'

/** Resolves to a temporary URL of a file. With `?download`, the agent sends it as an attachment. */
export async function mediaUrlOf(torrent: string, { file }: FileRow): Promise<string> {
  return agentUrl() + (await query({ command: 'media', torrent, file })).path
}

type Props = {
  readonly torrent: string
  readonly torrentName: string
  readonly root: FileNode
  readonly file: FileRow
  /** Null closes the player. */
  readonly onPlay: (file: FileRow | null) => void
}

export function Player({ torrent, torrentName, root, file, onPlay }: Props) {
  const t = lazyMessages.value
  const Media = mediaKindOf(file)!
  const title = fileNameOf(file)
  const dialog = useModal(() => onPlay(null))
  const [url, setUrl] = useState<string>()
  const [problem, setProblem] = useState('')
  /** An index of `subtitles`, which in a series is usually the same language for the next file. */
  const [choice, setChoice] = useState('0')
  const subtitles = useMemo(() => (Media === 'video' ? subtitlesOf(file, root.files) : []), [file])
  const subtitle = subtitles[Number(choice)]
  const [previous, next] = useMemo(() => {
    const playlist = visibleNodes(root, () => true)
      .flatMap(({ children, files }) => (children ? [] : files))
      .filter((other) => other.file === file.file || (mediaKindOf(other) && other.priority !== 'skip'))
    const at = playlist.findIndex((other) => other.file === file.file)
    return [playlist[at - 1], playlist[at + 1]]
  }, [file])
  const [playPrevious, playNext] = [previous, next].map((other) => other && (() => onPlay(other)))
  const shortNameOf = (other: FileRow): string => fileNameOf(other).replace(title.replace(/\w+$/, ''), '')
  const showError = ({ message }: Error): void => setProblem(message)
  useEffect(() => {
    setProblem('')
    // Space and the arrow keys then control the playback.
    dialog.current!.querySelector(Media)!.focus()
    mediaUrlOf(torrent, file).then(setUrl, showError)
    // The lock screen shows these, and adds its own controls for pausing and seeking.
    const { mediaSession } = navigator
    mediaSession.metadata = new MediaMetadata({
      title,
      artist: torrentName,
      artwork: [{ src: 'icon-512.png' }],
    })
    mediaSession.setActionHandler('previoustrack', playPrevious ?? null)
    mediaSession.setActionHandler('nexttrack', playNext ?? null)
  }, [file])
  return (
    <dialog ref={dialog} class="player" aria-label={title}>
      <div class="title-bar">
        <IconButton icon="back" label={t.close} onClick={() => onPlay(null)} />
        <h2>
          <bdi>{title}</bdi>
        </h2>
        {url && (
          <>
            <a class="icon-button" href={`${url}?download`} download aria-label={t.save} title={t.save}>
              <Icon name="down" />
            </a>
            <a
              class="icon-button"
              href={url}
              target="_blank"
              rel="noreferrer"
              aria-label={t.openInPlayer}
              title={t.openInPlayer}
            >
              <Icon name="share" />
            </a>
          </>
        )}
      </div>
      {/* An agent on another site serves media only to CORS requests, whose origin it can check. */}
      <Media
        crossOrigin="anonymous"
        aria-label={title}
        src={url}
        controls
        autoplay
        playsInline
        onEnded={playNext}
        onError={() => setProblem(t.cannotPlay)}
      >
        {subtitle && (
          <SubtitleTrack key={subtitle.file} torrent={torrent} file={subtitle} onError={showError} />
        )}
      </Media>
      <p class="problem" role="alert">
        {problem}
      </p>
      <div class="actions">
        {subtitles.length > 0 && (
          <Select<string>
            name={t.subtitles}
            value={subtitle ? choice : 'off'}
            choices={{ ...Object.fromEntries(subtitles.map(shortNameOf).entries()), off: t.noSubtitles }}
            onChange={setChoice}
          />
        )}
        {previous && (
          <button type="button" onClick={playPrevious}>
            {t.previousFile}
          </button>
        )}
        {next && (
          <button type="button" class="primary" title={fileNameOf(next)} onClick={playNext}>
            {t.nextFile}
          </button>
        )}
      </div>
    </dialog>
  )
}

function SubtitleTrack({
  torrent,
  file,
  onError,
}: {
  torrent: string
  file: FileRow
  onError(error: Error): void
}) {
  const [src, setSrc] = useState<string>()
  useEffect(() => {
    // A request for a file that has not arrived yet would hold one of the browser's few connections.
    const controller = new AbortController()
    const loading = mediaUrlOf(torrent, file)
      .then((url) => fetch(url, controller))
      .then((response) => response.arrayBuffer())
      .then((bytes) => URL.createObjectURL(new Blob([toWebVtt(new Uint8Array(bytes))], { type: 'text/vtt' })))
    loading.then(setSrc, (error) => controller.signal.aborted || onError(error))
    return () => {
      controller.abort()
      loading.then(URL.revokeObjectURL, () => {})
    }
  }, [])
  // Browsers apply `default` only to the first tracks of an element.
  return (
    src && (
      <track
        src={src}
        label={fileNameOf(file)}
        ref={(element) => void (element && (element.track.mode = 'showing'))}
      />
    )
  )
}

function fileNameOf({ path }: FileRow): string {
  return path.split('/').at(-1)!
}
