// Tests which Events count as the reason why an object cannot be created or bound.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readCreationError } from './events.ts'

/** Returns the error of a claim with these Events, the oldest first. */
function errorAfter(...events: [reason: string, note: string][]): Promise<string> {
  const items = events.map(([reason, note], i) => ({ reason, note, eventTime: new Date(i).toISOString() }))
  const metadata = { name: 'data-t-0', namespace: 'n', uid: 'u' }
  return readCreationError(
    { request: async () => ({ items }) },
    { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata },
  )
}

test("a controller's write conflict is no error, and hides none", async () => {
  const conflict =
    'Error saving claim: Operation cannot be fulfilled on persistentvolumeclaims "data-t-0": the object has been modified'
  const missing = 'storageclass.storage.k8s.io "fast" not found'
  assert.equal(await errorAfter(['ProvisioningFailed', conflict]), '')
  assert.equal(await errorAfter(['ProvisioningFailed', missing], ['ProvisioningFailed', conflict]), missing)
})
