// Tests the startup check for a certificate that the other replicas would reject.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { clusterCa, foreignCa, replicaPem } from '../../replica/thread/papers.case.ts'
import { replicaCertificateError } from './replica-tls.ts'

test('a certificate must name the replica and be signed by a CA that the replica trusts', () => {
  const r1 = { name: 'r1', host: '10.0.0.1' }
  assert.equal(replicaCertificateError(replicaPem('r1'), r1), '')
  assert.equal(replicaCertificateError(replicaPem('r1', foreignCa, [clusterCa, foreignCa]), r1), '')
  assert.match(
    replicaCertificateError(replicaPem('r2'), r1),
    /^it is for r2, and this replica is r1: .* \(skep ctl certs makes such\)$/,
  )
  assert.match(replicaCertificateError(replicaPem('10.0.0.1'), r1), /^it is for no DNS name, and/)
  assert.match(
    replicaCertificateError(replicaPem('r1', foreignCa, [clusterCa]), r1),
    /^none of the authorities in --replica-tls-ca/,
  )
})
