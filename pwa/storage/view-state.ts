// Per-tab view state that survives a reload: the list's filter, order and scroll position.

import type { Selection } from '../model/selection.ts'

const KEY = 'left'

export const viewState: { top: number; selection?: Selection } = { top: 0, ...read() }

function read(): object | null {
  try {
    return JSON.parse(sessionStorage.getItem(KEY)!)
  } catch {
    return null
  }
}

addEventListener('pagehide', () => {
  try {
    sessionStorage.setItem(KEY, JSON.stringify(viewState))
  } catch {
    // Without session storage, the list starts at the top.
  }
})
