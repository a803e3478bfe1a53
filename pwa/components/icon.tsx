// Stroke icons on a 24x24 grid, in the current text color. They are hidden from screen readers, so each use
// needs a text label or `aria-label`.

import type { ComponentProps } from 'preact'

const SHAPES = {
  transfers: 'M8 4v13m0 0-4-4m4 4 4-4M16 20V7m0 0-4 4m4-4 4 4',
  cluster:
    'M12 3l4 2.3v4.6L12 12.2 8 9.900V5.300zM7 12l4 2.300v4.600L7 21.200l-4-2.300v-4.600zM17 12l4 2.300v4.600l-4 2.300-4-2.300v-4.600z',
  settings: 'M4 7h9m5 0h2M4 17h3m5 0h8M15.500 4.500v5M9.500 14.500v5',
  speed: 'M3 17l5-7 4 4 5-9 4 6',
  add: 'M12 5v14M5 12h14',
  back: 'M15 5l-7 7 7 7',
  close: 'M6 6l12 12M18 6L6 18',
  select: 'M4 6.500l1.500 1.500L8.500 5M4 16.500l1.500 1.500 3-3M12 7h8M12 17h8',
  pause: 'M9 6v12M15 6v12',
  resume: 'M8 5.500v13l10.500-6.500z',
  play: 'M3 5h18v14H3zM10 9v6l5-3z',
  done: 'M5 12.500l4.500 4.500L19 7.500',
  search: 'M10.500 4a6.500 6.500 0 1 1 0 13 6.500 6.500 0 0 1 0-13zM15.500 15.500L20 20',
  down: 'M12 5v14m0 0-5-5m5 5 5-5',
  up: 'M12 19V5m0 0L7 10m5-5 5 5',
  slower: 'M4 16a8 8 0 1 1 16 0M12 16l-4-4',
  remove: 'M5 7h14M10 7V4.500h4V7M7 7l1 13h8l1-13',
  verify: 'M19 12a7 7 0 1 1-2-5l2 2m0-5v5h-5',
  share: 'M12 15V4m0 0L8 8m4-4 4 4M6 12v8h12v-8',
  trouble: 'M12 4l9 16H3zM12 10v4m0 3v.01',
  peers:
    'M9 5a3 3 0 1 1 0 6 3 3 0 0 1 0-6zM3.500 19a5.500 5.500 0 0 1 11 0M16 6a2.500 2.500 0 0 1 0 5M17 14a5 5 0 0 1 3.500 5',
  queued: 'M12 4a8 8 0 1 1 0 16 8 8 0 0 1 0-16zM12 8v4l3 2',
  more: 'M5 11.500v1M12 11.500v1M19 11.500v1',
  columns: 'M4 5h16v14H4zM9.500 5v14M14.500 5v14',
  folder: 'M3.500 6.500h6l2 2.500h9v10h-17z',
  file: 'M6 3.500h8l4 4v13H6zM14 3.500v4h4',
} as const
export type IconName = keyof typeof SHAPES

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={SHAPES[name]} />
    </svg>
  )
}

type IconButtonProps = ComponentProps<'button'> & { readonly icon: IconName; readonly label: string }

/** A button that shows only an icon. `label` is its accessible name. */
export function IconButton({ icon, label, ...attributes }: IconButtonProps) {
  return (
    <button type="button" class="icon-button" aria-label={label} {...attributes}>
      <Icon name={icon} />
    </button>
  )
}
