// The settings screen: rate limits, seeding, reachability, notifications, appearance, devices and agents.

import type { Settings as AgentSettings } from '@skep/wire/agent/control.ts'
import { useEffect, useState } from 'preact/hooks'
import { RateLimitSelect } from '../components/forms/rate.tsx'
import { Schedule } from '../components/forms/schedule.tsx'
import { SlowSeeding } from '../components/forms/slow-seeding.tsx'
import { Lazy } from '../components/lazy.tsx'
import { Switch } from '../components/switch.tsx'
import { formatBytes } from '../model/format.ts'
import { send, showCommandError } from '../state/outbox.ts'
import {
  dataSaverEnabled,
  type Language,
  language,
  languages,
  messages,
  setDataSaver,
  setLanguage,
  setTheme,
  THEMES,
  theme,
} from '../state/preferences.ts'
import { agent, linkState } from '../state/store.ts'
import '../styles/screens.css'
import { lazyMessages } from '../state/lazy-messages.ts'
import { Notifications } from './notifications.tsx'

const loadAgents = async () => (await import('./agents.tsx')).Agents
const loadDevices = async () => (await import('./devices.tsx')).Devices

export function Settings() {
  const t = messages.value
  const lazy = lazyMessages.value
  /** Undefined until the agent replies, and null if it returned an error. */
  const [settings, setSettings] = useState<AgentSettings | null>()
  const set = (change: Partial<AgentSettings>): void =>
    void send({ command: 'settings', ...change })
      .then((now) => setSettings(now as AgentSettings))
      .catch((error: Error) => {
        showCommandError(error)
        setSettings((before) => before ?? null)
      })
  // The switch in the header changes the settings too.
  useEffect(() => set({}), [agent.value?.alternative])
  // Wait for the agent's quick reply, because its sections come first and would shift the layout.
  if (settings === undefined && linkState.value === 'open')
    return (
      <section class="settings" aria-labelledby="title" aria-busy="true">
        <h1 id="title">{t.settings}</h1>
      </section>
    )
  return (
    <section class="settings" aria-labelledby="title">
      <h1 id="title">{t.settings}</h1>
      {!settings ? null : (
        <fieldset>
          <legend>{t.limits}</legend>
          <RateLimitSelect name={t.down} value={settings.down} onChange={(down) => set({ down })} />
          <RateLimitSelect name={t.up} value={settings.up} onChange={(up) => set({ up })} />
          <h2>{t.alternativeLimits}</h2>
          <p class="hint">
            {(settings.alternative.down ?? settings.alternative.up) === null && lazy.chooseLimit}{' '}
            {lazy.lowerLimit}
          </p>
          <RateLimitSelect
            name={t.down}
            value={settings.alternative.down}
            onChange={(down) => set({ alternative: { ...settings.alternative, down } })}
          />
          <RateLimitSelect
            name={t.up}
            value={settings.alternative.up}
            onChange={(up) => set({ alternative: { ...settings.alternative, up } })}
          />
          <Schedule
            times={settings.alternative.schedule}
            onChange={(schedule) => set({ alternative: { ...settings.alternative, schedule } })}
          />
        </fieldset>
      )}
      {!settings ? null : (
        <fieldset>
          <legend>{lazy.seeding}</legend>
          <SlowSeeding rule={settings.slowSeeding ?? null} onChange={(slowSeeding) => set({ slowSeeding })} />
        </fieldset>
      )}
      <IncomingConnections />
      <Notifications />
      <fieldset>
        <legend>{lazy.dataUsage}</legend>
        <Switch name={lazy.dataSaver} on={dataSaverEnabled.value} onChange={(on) => void setDataSaver(on)} />
        <p class="hint">{lazy.dataSaverText}</p>
      </fieldset>
      <Appearance />
      <Lazy load={loadDevices} />
      <Lazy load={loadAgents} />
      <About />
    </section>
  )
}

function IncomingConnections() {
  const lazy = lazyMessages.value
  const row = agent.value
  if (!row?.reachability) return null
  const { state, mapping } = row.reachability
  return (
    <fieldset>
      <legend>{lazy.incomingConnections}</legend>
      <p>{lazy.reachability[state]}</p>
      {state === 'proxied' ? null : <p class="hint">{lazy.listenPort(row.listenPort)}</p>}
      {mapping && <p class="hint">{lazy.forwardedPort(mapping.tcpPort, mapping.protocol)}</p>}
    </fieldset>
  )
}

function About() {
  const t = messages.value
  const row = agent.value
  if (row === null) return null
  return (
    <dl>
      <dt>{row.name || 'Skep'}</dt>
      <dd>
        {t.version} {row.version}
      </dd>
      {row.freeBytes === null ? null : (
        <>
          <dt>{t.freeSpace}</dt>
          <dd>{formatBytes(row.freeBytes, language.value)}</dd>
        </>
      )}
    </dl>
  )
}

function Appearance() {
  const t = messages.value
  return (
    <fieldset>
      <legend>{t.theme}</legend>
      <div class="chips">
        {THEMES.map((option) => (
          <button
            key={option}
            type="button"
            aria-pressed={option === theme.value}
            onClick={() => void setTheme(option)}
          >
            {t.themes[option]}
          </button>
        ))}
      </div>
      <label class="field">
        {t.language}
        <select
          value={language.value}
          onChange={({ currentTarget }) => void setLanguage(currentTarget.value as Language)}
        >
          {languages.map(([key, name]) => (
            <option key={key} value={key} lang={key}>
              {name}
            </option>
          ))}
        </select>
      </label>
    </fieldset>
  )
}
