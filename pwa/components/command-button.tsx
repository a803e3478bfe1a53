// A button that runs a command on torrents.

import { send, showCommandError } from '../state/outbox.ts'
import { Icon } from './icon.tsx'

type Props = {
  readonly name: string
  readonly command: 'resume' | 'pause' | 'verify'
  readonly torrents: readonly string[]
}

export const ActionButton = ({ name, command, torrents }: Props) => (
  <button
    type="button"
    disabled={torrents.length === 0}
    onClick={() => void send({ command, torrents: [...torrents] }).catch(showCommandError)}
  >
    <Icon name={command} /> {name}
  </button>
)
