// Per-tab view state that survives a reload: the list's filter, order and scroll position.

import type { Selection } from '../model/selection.ts'
import { BASE_PATH } from './base-url.ts'

const STORAGE_KEY = `left${BASE_PATH}`

export const viewState: { top: number; selection?: Selection } = { top: 0, ...readSavedViewState() }

function readSavedViewState(): object | null {
  try {
    return JSON.parse(sessionStorage.getItem(STORAGE_KEY)!)
  } catch {
    return null
  }
}

addEventListener('pagehide', () => {
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify(viewState))
  } catch {
    // Without session storage, the list starts at the top.
  }
})
