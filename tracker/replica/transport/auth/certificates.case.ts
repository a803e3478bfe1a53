// Replica certificates for tests.

import { type CertificateAuthority, createCertificateAuthority } from '@skep/cli/tls/certificate-authority.ts'
import type { CertificatePems } from './certificates.ts'

export const clusterCa = createCertificateAuthority('replicas', 30)
export const untrustedCa = createCertificateAuthority('others', 30)

const CERTIFICATE_AGE_DAYS = 10

/**
 * Issues a replica certificate signed by `by`, with the given list of trusted CAs. It is valid for `days`
 * days, starting ten days ago.
 */
export const replicaPem = (
  name: string,
  by: CertificateAuthority = clusterCa,
  trusted: readonly CertificateAuthority[] = [by],
  days = 30,
): CertificatePems => ({
  ...by.issue({ names: [name], days, notBeforeMs: Date.now() - CERTIFICATE_AGE_DAYS * 86_400_000 }),
  ca: trusted.map((one) => one.pair.cert).join(''),
})
