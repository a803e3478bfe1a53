// Tests the startup check for a certificate that the other replicas would reject.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { clusterCa, replicaPem, untrustedCa } from '../../replica/transport/auth/certificates.case.ts'
import { replicaCertificateError } from './replica-tls.ts'

test('a certificate must name the replica and be signed by a CA that the replica trusts', () => {
  const r1 = { name: 'r1', host: '10.0.0.1' }
  assert.equal(replicaCertificateError(replicaPem('r1'), r1), '')
  assert.equal(replicaCertificateError(replicaPem('r1', untrustedCa, [clusterCa, untrustedCa]), r1), '')
  assert.match(
    replicaCertificateError(replicaPem('r2'), r1),
    /^it was issued for r2, but this replica is r1: .* \(create one with skep ctl certs\)$/,
  )
  assert.match(replicaCertificateError(replicaPem('10.0.0.1'), r1), /^it was issued for no DNS name, but/)
  assert.match(
    replicaCertificateError(replicaPem('r1', untrustedCa, [clusterCa]), r1),
    /^it was not issued by a CA in --replica-tls-ca/,
  )
})
