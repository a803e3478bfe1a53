// An editor for the labels of one or more torrents.

import { useId } from 'preact/hooks'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { send, showCommandError } from '../../state/outbox.ts'
import { groupCounts } from '../../state/store.ts'
import { Icon } from '../icon.tsx'
import { AddField } from './fields.tsx'

type Props = { readonly torrents: readonly string[]; readonly labels: readonly string[] }

export function Labels({ torrents, labels }: Props) {
  const t = lazyMessages.value
  const datalistId = useId()
  const change = (edit: { add?: string[]; remove?: string[] }) =>
    send({ command: 'label', torrents: [...torrents], ...edit })
  return (
    <div class="labels">
      <AddField name={t.newLabel} list={datalistId} onAdd={(label) => change({ add: [label] })} />
      {labels.map((label) => (
        <button
          key={label}
          type="button"
          aria-label={t.removeLabel(label)}
          onClick={() => void change({ remove: [label] }).catch(showCommandError)}
        >
          <bdi>{label}</bdi> <Icon name="close" />
        </button>
      ))}
      <datalist id={datalistId}>
        {[...groupCounts.value.label.keys()]
          .filter((label) => !labels.includes(label))
          .map((label) => (
            <option key={label} value={label} />
          ))}
      </datalist>
    </div>
  )
}
