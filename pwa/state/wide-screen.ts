// Whether the window is wide enough for tables. The width must match the media queries in the styles.

import { signal } from '@preact/signals'

const wideScreenQuery = matchMedia('(min-width: 60rem)')
export const isWideScreen = signal(wideScreenQuery.matches)
wideScreenQuery.addEventListener('change', () => {
  isWideScreen.value = wideScreenQuery.matches
})
