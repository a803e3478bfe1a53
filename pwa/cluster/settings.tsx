// Fields for the cluster's replicated settings. The tracker validates the values.

import type { SettingsJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ChoiceField, ValueField } from '../components/forms/fields.tsx'
import { Switch } from '../components/switch.tsx'
import { showToast } from '../state/toast.ts'
import { Permitted, PollState, RoleHint } from './controls.tsx'
import { callClusterApi, changeCluster, reportOutcome } from './state/api.ts'
import { clusterMessages } from './state/language.ts'
import { usePolled } from './state/poll.ts'
import { AnnounceUrls } from './urls.tsx'

type Name = keyof SettingsJson

export function Configuration() {
  return (
    <div class="cards">
      <RoleHint method="ChangeSettings" />
      <Settings
        title={clusterMessages.value.clusterSettings}
        names={[
          'intervalSeconds',
          'intervalMaxSeconds',
          'numwantDefault',
          'numwantMax',
          'allowPrivateIps',
          'publish',
        ]}
        hint={clusterMessages.value.clusterSettingsText}
      />
      <AnnounceUrls />
    </div>
  )
}

export function Settings({ title, names, hint }: { title: string; names: readonly Name[]; hint?: string }) {
  const polled = usePolled(() => callClusterApi('GetSettings'), [])
  const settings = polled.value?.settings
  const change = async (name: Name, value: unknown): Promise<void> => {
    const prompt =
      value === 'PASSKEY_MODE_REQUIRED' ? clusterMessages.value.confirmations.passkeys : undefined
    const response = await changeCluster('ChangeSettings', { [name]: value }, undefined, prompt)
    // Without the response, a field would show its old value until the next poll.
    polled.setValue(response)
    // A leader of an older release ignores a setting that it does not know.
    if (value && !response.settings?.[name]) throw new Error(clusterMessages.value.settingNeedsUpgrade)
  }
  return (
    <section>
      <h2>{title}</h2>
      {hint && <p class="hint">{hint}</p>}
      <PollState {...polled} />
      <Permitted method="ChangeSettings">
        {settings &&
          names.map((name) => (
            <Setting key={name} name={name} settings={settings} save={(value) => change(name, value)} />
          ))}
      </Permitted>
    </section>
  )
}

type SettingProps = { name: Name; settings: SettingsJson; save: (value: unknown) => Promise<void> }

function Setting({ name, settings, save }: SettingProps) {
  const t = clusterMessages.value
  const label = t.settings[name]
  const choose = (value: unknown) => reportOutcome(save(value), t.settingSaved)
  // A text field shows its own errors.
  const enter = (value: unknown) => save(value ?? '').then(() => showToast({ text: t.settingSaved }))
  switch (name) {
    case 'presence':
    case 'hideOwnPeers':
      return <Switch name={label} on={settings[name] ?? false} onChange={choose} />
    case 'allowClients':
    case 'denyClients':
    case 'allowOrigins':
      return (
        <ValueField
          kind="text"
          name={label}
          value={settings[name] ?? null}
          placeholder={t.emptyClientList[name]}
          onChange={(text) => enter(text?.match(/[^\s,]+/g)?.join())}
        />
      )
    case 'passkeys':
    case 'allowPrivateIps':
    case 'publish':
      return (
        <ChoiceField<string>
          name={label}
          value={settings[name]!}
          choices={t.choices[name]}
          onChange={choose}
        />
      )
    default:
      return <ValueField kind="count" name={label} value={settings[name] ?? 0} isRequired onChange={enter} />
  }
}
