// The settings screen: rate limits, queue, seeding, folders, network, reachability, notifications,
// appearance, devices and agents.

import type { Settings as AgentSettings } from '@skep/wire/agent/control.ts'
import { useEffect, useState } from 'preact/hooks'
import {
  Categories,
  Folders,
  Network,
  Queue,
  ReplacePasskey,
  type SettingsProps,
} from '../components/forms/agent-settings.tsx'
import { ValueField } from '../components/forms/fields.tsx'
import { GoalForm } from '../components/forms/goal.tsx'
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
  setDataSaver,
  setLanguage,
  setTheme,
  THEMES,
  theme,
} from '../state/preferences.ts'
import { agent, linkState } from '../state/store.ts'
import '../styles/screens.css'
import { lazyMessages, withAgentOptionNames } from '../state/lazy-messages.ts'
import { Notifications } from './notifications.tsx'

const loadAgents = async () => (await import('./agents.tsx')).Agents
const loadDevices = async () => (await import('./devices.tsx')).Devices

export function Settings() {
  const t = lazyMessages.value
  /** Undefined until the agent replies, and null if it returned an error. */
  const [settings, setSettings] = useState<AgentSettings | null>()
  const set = async (change: Partial<AgentSettings>): Promise<void> =>
    setSettings((await send({ command: 'settings', ...change })) as AgentSettings)
  // The switch in the header changes the settings too.
  useEffect(() => {
    set({}).catch((error: Error) => {
      showCommandError(error)
      setSettings((before) => before ?? null)
    })
  }, [agent.value?.alternative])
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
      {settings && <AgentSections settings={settings} set={set} />}
      <IncomingConnections />
      <Notifications />
      <fieldset>
        <legend>{t.dataUsage}</legend>
        <Switch name={t.dataSaver} on={dataSaverEnabled.value} onChange={(on) => void setDataSaver(on)} />
        <p class="hint">{t.dataSaverText}</p>
      </fieldset>
      <Appearance />
      <Lazy load={loadDevices} />
      <Lazy load={loadAgents} />
      <About />
    </section>
  )
}

function AgentSections({ settings, set }: SettingsProps) {
  const t = lazyMessages.value
  const { alternative } = settings
  return (
    <>
      <fieldset>
        <legend>{t.limits}</legend>
        <ValueField kind="rate" name={t.down} value={settings.down} onChange={(down) => set({ down })} />
        <ValueField kind="rate" name={t.up} value={settings.up} onChange={(up) => set({ up })} />
        <h2>{t.alternativeLimits}</h2>
        <p class="hint">
          {(alternative.down ?? alternative.up) === null && t.chooseLimit} {t.lowerLimit}
        </p>
        <ValueField
          kind="rate"
          name={t.down}
          value={alternative.down}
          onChange={(down) => set({ alternative: { ...alternative, down } })}
        />
        <ValueField
          kind="rate"
          name={t.up}
          value={alternative.up}
          onChange={(up) => set({ alternative: { ...alternative, up } })}
        />
        <Schedule
          times={alternative.schedule}
          onChange={(schedule) =>
            void set({ alternative: { ...alternative, schedule } }).catch(showCommandError)
          }
        />
      </fieldset>
      <Queue settings={settings} set={set} />
      <fieldset>
        <legend>{t.seedingGoal}</legend>
        <GoalForm goal={settings.seedingGoal} onSave={(seedingGoal) => set({ seedingGoal })} />
      </fieldset>
      <fieldset>
        <legend>{t.seeding}</legend>
        <SlowSeeding
          rule={settings.slowSeeding}
          onChange={(slowSeeding) => set({ slowSeeding }).catch(showCommandError)}
        />
      </fieldset>
      <Folders settings={settings} set={set} />
      <Categories />
      <ReplacePasskey />
      <Network settings={settings} set={set} />
    </>
  )
}

function IncomingConnections() {
  const t = lazyMessages.value
  const row = agent.value
  if (row === null) return null
  const { state, mapping } = row.reachability
  return (
    <fieldset>
      <legend>{t.incomingConnections}</legend>
      <p>{withAgentOptionNames(t.reachability[state])}</p>
      {state === 'proxied' ? null : <p class="hint">{t.listenPort(row.listenPort)}</p>}
      {mapping && <p class="hint">{t.forwardedPort(mapping.tcpPort, mapping.protocol)}</p>}
    </fieldset>
  )
}

function About() {
  const t = lazyMessages.value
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
  const t = lazyMessages.value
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
