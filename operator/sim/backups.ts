// A one-time and a scheduled TrackerBackup, the files that their Jobs write, and a cleaner that deletes
// finished Jobs and their pods at any time.

import { findBackupAt, nextBackupName, obsoleteBackups } from '@skep/runtime/backups/series.ts'
import type { ObjectOfKind } from '../api/clients.ts'
import { BACKUP_NAME_LABEL } from '../api/labels.ts'
import { JOB_REQUEST_VARIABLE } from '../api/names.ts'
import { formatRfc3339 } from '../api/units.ts'
import { kstatusOf } from '../plan/fixtures/kstatus.ts'
import type { SimEnvironment } from './operator.ts'

const SPECS_BY_NAME = { once: { keep: 1 }, yearly: { schedule: '0 0 1 1 *' } }

export class SimulatedBackups {
  private readonly environment: SimEnvironment
  private readonly finishedJobUids = new Set<string>()
  private files: string[] = []
  private original: string | undefined

  constructor(environment: SimEnvironment) {
    this.environment = environment
    for (const [name, spec] of Object.entries(SPECS_BY_NAME))
      environment.apiServer.create({
        apiVersion: 'skep.dev/v1alpha1',
        kind: 'TrackerBackup',
        metadata: { name, namespace: 'n' },
        spec: { clusterName: 't', withCredentials: true, storage: { claimName: 'backups' }, ...spec },
      })
  }

  get isFinished(): boolean {
    return this.environment.apiServer.get('TrackerBackup', 'n', 'once')!.status?.lastSuccess !== undefined
  }

  tick(): void {
    const { apiServer, random } = this.environment
    for (const job of apiServer.list('Job') as ObjectOfKind<'Job'>[]) {
      if (job.status === undefined) continue
      if (!this.finishedJobUids.has(job.metadata.uid!)) this.finish(job)
      if (random.chance(0.3)) apiServer.delete('Pod', 'n', `job-${job.metadata.uid}`, { force: true })
      if (random.chance(0.3)) apiServer.delete('Job', 'n', job.metadata.name, {})
    }
  }

  findViolation(): string | null {
    if (this.files.join() !== this.original) return `the backup ${this.original} became ${this.files.join()}`
    for (const backup of this.environment.apiServer.list('TrackerBackup'))
      if (kstatusOf(backup) !== 'Current')
        return `TrackerBackup ${backup.metadata.name} is ${kstatusOf(backup)}`
    return null
  }

  /** Does what `backup-run` does, and leaves its pod. */
  private finish(job: ObjectOfKind<'Job'>): void {
    const { apiServer, nowMs } = this.environment
    const { name, uid, labels } = job.metadata
    const owner = labels![BACKUP_NAME_LABEL]!
    const { env } = job.spec!.template.spec!.containers[0]!
    const timeMs = Date.parse(env?.find((each) => each.name === JOB_REQUEST_VARIABLE)?.value ?? '') || nowMs()
    const saved = findBackupAt(this.files, owner, timeMs)
    const file = saved ?? nextBackupName([], `c1/${owner}`, timeMs)
    const obsolete = saved ? [] : obsoleteBackups(this.files, `c1/${owner}`, 1)
    this.files = [...new Set([...this.files, file])].filter((each) => !obsolete.includes(each))
    this.original ??= file
    this.finishedJobUids.add(uid!)
    const terminated = { message: JSON.stringify({ file }), finishedAt: formatRfc3339(nowMs()) }
    apiServer.create({
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name: `job-${uid}`,
        namespace: 'n',
        labels: { ...labels, 'batch.kubernetes.io/job-name': name },
      },
      status: { containerStatuses: [{ name: 'job', state: { terminated } }] },
    })
  }
}
