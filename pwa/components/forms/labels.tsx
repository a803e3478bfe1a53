// An editor for the labels of one or more torrents.

import { useId, useState } from 'preact/hooks'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { send } from '../../state/outbox.ts'
import { groupCounts } from '../../state/store.ts'
import { Icon } from '../icon.tsx'

type Props = { readonly torrents: readonly string[]; readonly labels: readonly string[] }

export function Labels({ torrents, labels }: Props) {
  const t = lazyMessages.value
  const [text, setText] = useState('')
  const [problem, setProblem] = useState('')
  const datalistId = useId()
  const change = (edit: { add?: string[]; remove?: string[] }): void => {
    setProblem('')
    send({ command: 'label', torrents: [...torrents], ...edit }).catch((error: Error) =>
      setProblem(error.message),
    )
  }
  return (
    <form
      class="labels"
      onSubmit={(event) => {
        event.preventDefault()
        if (text.trim() === '') return
        change({ add: [text.trim()] })
        setText('')
      }}
    >
      <span>{t.labels}</span>
      {labels.map((label) => (
        <button
          key={label}
          type="button"
          aria-label={t.removeLabel(label)}
          onClick={() => change({ remove: [label] })}
        >
          <bdi>{label}</bdi> <Icon name="close" />
        </button>
      ))}
      <span class="label-input">
        <input
          value={text}
          list={datalistId}
          maxLength={50}
          placeholder={t.newLabel}
          aria-label={t.newLabel}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
        <button type="submit">{t.addLabel}</button>
      </span>
      <datalist id={datalistId}>
        {[...groupCounts.value.label.keys()]
          .filter((label) => !labels.includes(label))
          .map((label) => (
            <option key={label} value={label} />
          ))}
      </datalist>
      <p class="problem" role="alert">
        {problem}
      </p>
    </form>
  )
}
