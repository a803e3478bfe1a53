// One replica's configuration and actions, including fault injection.

import type { ComponentChild } from 'preact'
import { useRef, useState } from 'preact/hooks'
import { ConfirmButton } from '../components/confirm-button.tsx'
import { Icon } from '../components/icon.tsx'
import type { Instance } from '../model/cluster.ts'
import { formatBytes, formatDuration } from '../model/format.ts'
import { language, messages } from '../state/preferences.ts'
import { OutageWarning } from './health.tsx'
import { InjectFault } from './inject-fault.tsx'
import { ReplicaConfigForm } from './setup.tsx'
import { callClusterApi, reportOutcome } from './state/api.ts'
import { clusterMessages, formatNumber } from './state/language.ts'
import { instances } from './state/watch.ts'

export function Replica({ name }: { name: string }) {
  const t = clusterMessages.value
  const current = instances.value.find((instance) => instance.name === name)
  /** The last successful status, so that one missed poll does not unmount a form that is being edited. */
  const lastKnown = useRef<Instance | undefined>(undefined)
  if (current?.status) lastKnown.current = current
  const instance = lastKnown.current
  const status = instance?.status ?? null
  return (
    <article class="replica" aria-labelledby="replica">
      <h2 id="replica">
        <bdi>{name}</bdi>
      </h2>
      <p class="details" role="status">
        {t.roles[current?.role ?? 'lost']}
      </p>
      {[instance?.role === 'stopped' ? '' : (status?.notReady ?? ''), ...(status?.warnings ?? [])]
        .filter((text) => text !== '')
        .map((text) => (
          <p key={text} class="note">
            {text}
          </p>
        ))}
      {status !== null && instance?.role === 'stopped' ? (
        <>
          <div class="actions">
            <button
              type="button"
              class="primary"
              onClick={() => reportOutcome(callClusterApi('Start', {}, name), t.started(name))}
            >
              <Icon name="resume" /> {t.start}
            </button>
          </div>
          <ReplicaConfigForm name={name} number={instance.number} />
        </>
      ) : status === null || instance?.role === 'starting' ? null : (
        <>
          <div class="actions">
            {instance?.role === 'leader' && instances.value.length > 1 ? (
              <button
                type="button"
                onClick={() =>
                  reportOutcome(callClusterApi('TransferLeadership', {}, name), t.leadershipTransferred(name))
                }
              >
                <Icon name="share" /> {t.transferLeadership}
              </button>
            ) : null}
            <InjectFault name={name} />
            <StopReplicaButton name={name} />
          </div>
          <Configuration name={name} />
        </>
      )}
    </article>
  )
}

function StopReplicaButton({ name }: { name: string }) {
  const t = clusterMessages.value
  const [keepControl, setKeepControl] = useState(true)
  return (
    <ConfirmButton
      icon="pause"
      name={t.stop}
      question={t.stopQuestion(name)}
      text={t.stopText}
      onConfirm={() => reportOutcome(callClusterApi('Stop', { keepControl }, name), t.stopped(name))}
    >
      <OutageWarning name={name} />
      {[true, false].map((each) => (
        <label key={String(each)} class="switch">
          <input
            type="radio"
            name="stop"
            checked={each === keepControl}
            onChange={() => setKeepControl(each)}
          />
          {each ? t.stopToStandby : t.stopAndExit}
        </label>
      ))}
    </ConfirmButton>
  )
}

function Configuration({ name }: { name: string }) {
  const t = clusterMessages.value
  const instance = instances.value.find((instance) => instance.name === name)
  const status = instance?.status
  if (!instance || !status) return null
  return (
    <Facts
      rows={{
        [t.id]: instance.number,
        [t.addresses]: status.hosts?.join(', '),
        [t.udpPort]: status.udpPort,
        [t.httpPort]: status.httpPort,
        [t.uptime]: formatDuration(Number(status.uptimeSeconds ?? 0)),
        [messages.value.version]: instance.version,
        [t.torrents]: formatNumber(Number(status.table?.torrents ?? 0)),
        [t.peers]: formatNumber(Number(status.table?.peers ?? 0)),
        [t.freeSpace]: formatBytes(Number(status.disk?.freeBytes ?? 0), language.value),
        [t.memberId]: instance.id,
        [t.clusterId]: status.raft?.clusterId,
      }}
    />
  )
}

/** A list of labels and values. A value that is not known shows as a dash. */
export function Facts({ rows }: { rows: Record<string, ComponentChild> }) {
  return (
    <dl class="replica-facts">
      {Object.entries(rows).map(([title, value]) => (
        <div key={title}>
          <dt>{title}</dt>
          <dd>{value || '–'}</dd>
        </div>
      ))}
    </dl>
  )
}
