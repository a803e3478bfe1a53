// Language, theme and data saver preferences. They are stored in the browser and default to the device's
// settings. Languages other than English load on demand.

import { signal } from '@preact/signals'
import { en, type Messages } from '../locales/en.ts'
import { read, write } from '../storage/indexed-db.ts'

export const LANGUAGES = { en: 'English', es: 'Español' } as const
type Language = keyof typeof LANGUAGES
export const THEMES = ['system', 'light', 'dark'] as const
export type Theme = (typeof THEMES)[number]

export const messages = signal<Messages>(en)
export const language = signal<Language>('en')
export const theme = signal<Theme>('system')
/** Data saver mode, with fewer and smaller updates. It defaults to the device's Save-Data setting. */
export const dataSaverEnabled = signal(false)

export async function openPreferences(): Promise<void> {
  const device = navigator.languages.map((language) => language.slice(0, 2)).find((each) => each in LANGUAGES)
  const [storedLanguage, storedTheme, storedSaver] = await Promise.all(
    ['language', 'theme', 'saver'].map((key) => read('preferences', key)),
  )
  const { connection } = navigator as { connection?: { saveData?: boolean } }
  dataSaverEnabled.value = Boolean(storedSaver ?? connection?.saveData)
  await applyLanguage(
    ((storedLanguage ?? device) as Language) in LANGUAGES ? ((storedLanguage ?? device) as Language) : 'en',
  )
  applyTheme((storedTheme as Theme) ?? 'system')
}

async function applyLanguage(chosen: Language): Promise<void> {
  messages.value = chosen === 'es' ? (await import('../locales/es.ts')).es : en
  language.value = chosen
  document.documentElement.lang = chosen
}

function applyTheme(chosen: Theme): void {
  theme.value = chosen
  document.documentElement.dataset.theme = chosen
}

export async function setLanguage(chosen: Language): Promise<void> {
  await applyLanguage(chosen)
  await write('preferences', 'language', chosen)
}

export async function setTheme(chosen: Theme): Promise<void> {
  applyTheme(chosen)
  await write('preferences', 'theme', chosen)
}

export async function setDataSaver(chosen: boolean): Promise<void> {
  dataSaverEnabled.value = chosen
  await write('preferences', 'saver', chosen)
}
