// Issues certificates for clusters that do not supply their own. Each cluster has a long-lived private CA,
// which signs short-lived certificates that are renewed well before they expire. Browsers trust them only if
// the CA's ca.crt is installed.

import { CertificateAuthority, createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import type { IssueCertificate } from '../resources/certificates.ts'

const CA_VALIDITY_DAYS = 3650
/** Certificate lifetime. A certificate is renewed when a third of its lifetime remains. */
const CERTIFICATE_VALIDITY_DAYS = 90
const RENEW_CERTIFICATE_AFTER_DAYS = 60
const DAY_MS = 86_400_000

export const issueCertificate: IssueCertificate = (names, existing) => {
  const authority =
    loadCa(existing) ?? createCertificateAuthority(`Skep CA of ${names.at(-2)}`, CA_VALIDITY_DAYS)
  const { cert, key } = authority.issue({ names, days: CERTIFICATE_VALIDITY_DAYS })
  const { cert: caCertPem, key: caKeyPem } = authority.pair
  return { caCertPem, caKeyPem, cert, key, renewAtMs: Date.now() + RENEW_CERTIFICATE_AFTER_DAYS * DAY_MS }
}

/**
 * Loads the CA from the existing Secret. Returns null if there is none or it is invalid, in which case a new
 * CA is created.
 */
function loadCa(existing: Parameters<IssueCertificate>[1]): CertificateAuthority | null {
  if (existing === null) return null
  try {
    return new CertificateAuthority({ cert: existing.caCertPem, key: existing.caKeyPem })
  } catch {
    return null
  }
}
