// The filters beside the torrent table: states, categories, labels and trackers, each with its count.

import { FILTERS, GROUPINGS } from '../../model/selection.ts'
import { messages } from '../../state/preferences.ts'
import { changeSelection, filterCounts, groupCounts, hasQueue, selection } from '../../state/store.ts'

export function Sidebar() {
  const t = messages.value
  const chosen = selection.value
  const filters = FILTERS.filter(
    (filter) => hasQueue.value || filter === chosen.filter || filter !== 'queued',
  )
  return (
    <div class="sidebar">
      <fieldset>
        <legend>{t.columns.state}</legend>
        {filters.map((filter) => (
          <FilterButton
            key={filter}
            name={t.filter[filter]}
            count={filterCounts.value[filter]}
            isOn={filter === chosen.filter}
            onClick={() => changeSelection({ filter })}
          />
        ))}
      </fieldset>
      {GROUPINGS.filter((grouping) => [...groupCounts.value[grouping].keys()].some(Boolean)).map(
        (grouping) => (
          <fieldset key={grouping}>
            <legend>{t.groupings[grouping]}</legend>
            {[...groupCounts.value[grouping]].map(([name, count]) => (
              <FilterButton
                key={name}
                name={name || t.none}
                count={count}
                isOn={name === chosen[grouping]}
                onClick={() => changeSelection({ [grouping]: name === chosen[grouping] ? null : name })}
              />
            ))}
          </fieldset>
        ),
      )}
    </div>
  )
}

type Props = {
  readonly name: string
  readonly count: number
  readonly isOn: boolean
  readonly onClick: () => void
}

function FilterButton({ name, count, isOn, onClick }: Props) {
  return (
    <button type="button" aria-pressed={isOn} title={name} onClick={onClick}>
      <bdi>{name}</bdi> <small>{count}</small>
    </button>
  )
}
