// Tests which requests the operator sends to a cluster of 0.8.0, which would apply a dry run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AccessOperation } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { createAccessListClient } from './access-lists.ts'

for (const [clusterVersion, expected] of [
  [9, ['warning', 'REPLACE', 'OFF', 'settings']],
  [10, ['dry run', 'REPLACE', 'CLEAR', 'dry run', 'settings']],
] as const)
  test(`at cluster version ${clusterVersion}, each change is made once`, async () => {
    const steps: string[] = []
    const change = async ({ dryRun, operation }: { dryRun?: boolean; operation?: AccessOperation }) => {
      steps.push(dryRun ? 'dry run' : operation ? AccessOperation[operation] : 'settings')
      return {}
    }
    const status = async () => ({ raft: { clusterVersion } })
    const lists = createAccessListClient(
      () => ({ status, changeAccess: change, changeSettings: change }) as never,
    )
    const at = {} as never
    await lists.replaceList(at, 'Allow', [], 0, async () => void steps.push('warning'))
    await lists.disableList(at, 'Allow')
    await lists.setSettings(at, { passkeys: 'required' })
    assert.deepEqual(steps, expected)
  })
