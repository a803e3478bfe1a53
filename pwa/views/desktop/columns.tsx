// The columns of the torrent table, and the user's choice of them.

import { computed, signal } from '@preact/signals'
import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { shareRatioOf } from '@skep/wire/agent/seeding.ts'
import type { ComponentChildren } from 'preact'
import { describeProblem, describeState, StateButton } from '../../components/torrent-state.tsx'
import {
  formatBytes,
  formatDate,
  formatDuration,
  formatPercent,
  formatRate,
  formatRatio,
} from '../../model/format.ts'
import { isSizeUnknown, type Order, trackerHostOf } from '../../model/selection.ts'
import { pendingInfoHashes } from '../../state/outbox.ts'
import { messages } from '../../state/preferences.ts'
import { hasQueue } from '../../state/store.ts'
import { read, write } from '../../storage/indexed-db.ts'

export type ColumnName = Exclude<Order, 'rate'>
/**
 * `rem` is the smallest automatic width. A `numeric` column is aligned right. A `descending` one
 * first shows its largest value.
 */
type Column = readonly [
  rem: number,
  kind: 'text' | 'numeric' | 'numeric descending',
  cell: (row: TorrentRow, language: string) => ComponentChildren,
]

const AMOUNT = 'numeric descending'

function rateOrBlank(rate: number, language: string) {
  return rate > 0 && formatRate(rate, language)
}

export const COLUMNS: Readonly<Record<ColumnName, Column>> = {
  queue: [3, 'numeric', (row) => row.queuePosition],
  name: [
    16,
    'text',
    (row) => (
      <>
        <StateButton row={row} tabIndex={-1} />
        <a href={`#/torrent/${row.infoHash}`} tabIndex={-1} title={row.name} draggable={false}>
          <bdi>{row.name || row.infoHash}</bdi>
        </a>
      </>
    ),
  ],
  size: [5, AMOUNT, (row, language) => !isSizeUnknown(row) && formatBytes(row.sizeBytes, language)],
  progress: [
    7.5,
    'numeric',
    (row, language) => (
      <>
        <progress value={row.progress} max={1} aria-hidden="true" />
        {formatPercent(row.progress, language)}
      </>
    ),
  ],
  state: [
    6.75,
    'text',
    (row) =>
      pendingInfoHashes.value.has(row.infoHash)
        ? messages.value.waiting
        : (describeProblem(row) ?? describeState(row)),
  ],
  seeders: [4.75, AMOUNT, (row) => row.seeders],
  peers: [3.5, AMOUNT, (row) => row.peers || null],
  down: [5.75, AMOUNT, (row, language) => rateOrBlank(row.downBytesPerSecond, language)],
  up: [5.75, AMOUNT, (row, language) => rateOrBlank(row.upBytesPerSecond, language)],
  timeLeft: [
    4.75,
    'numeric',
    (row) => row.secondsLeft !== null && row.progress < 1 && formatDuration(row.secondsLeft),
  ],
  ratio: [3.5, AMOUNT, (row, language) => formatRatio(shareRatioOf(row), language)],
  downloaded: [6.5, AMOUNT, (row, language) => formatBytes(row.downloadedBytes, language)],
  uploaded: [5.5, AMOUNT, (row, language) => formatBytes(row.uploadedBytes, language)],
  category: [4, 'text', (row) => row.category],
  label: [4, 'text', (row) => row.labels.join(', ')],
  tracker: [5, 'text', trackerHostOf],
  added: [8.75, AMOUNT, (row, language) => formatDate(row.addedAt, language)],
  completed: [8.75, AMOUNT, (row, language) => row.completedAt && formatDate(row.completedAt, language)],
  path: [5, 'text', (row) => row.path ?? row.folder],
}
export const ALL_COLUMNS = Object.keys(COLUMNS) as ColumnName[]
const DEFAULT_COLUMNS = 'queue size progress state peers down up timeLeft ratio category'

export const chosenColumns = signal(
  String((await read('preferences', 'columns')) ?? DEFAULT_COLUMNS).split(' '),
)
/** The name is always visible, and the queue position only while a queue limit is set. */
export const visibleColumns = computed(() =>
  ALL_COLUMNS.filter(
    (name) => name === 'name' || (chosenColumns.value.includes(name) && (name !== 'queue' || hasQueue.value)),
  ),
)

export function showColumn(name: ColumnName, isShown: boolean): void {
  chosenColumns.value = [...chosenColumns.value.filter((other) => other !== name), ...(isShown ? [name] : [])]
  void write('preferences', 'columns', chosenColumns.value.join(' '))
}
