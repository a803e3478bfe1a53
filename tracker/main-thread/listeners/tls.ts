// Loads and watches the TLS certificate shared by the HTTP port and the control API.

import type { Logger } from '@skep/runtime/log.ts'
import { openCertificate, type WatchedCertificate } from '@skep/runtime/tls/certificates.ts'
import type { TrackerConfig } from '../../config/options.ts'

/** The TLS mode, certificate and HSTS setting that the HTTP port and the control API use. */
export type PublicTlsSettings = {
  /** With `required`, plaintext connections are rejected. */
  readonly mode: 'optional' | 'required'
  readonly certificate: WatchedCertificate
  readonly hsts: boolean
}

/** Loads the certificate. Returns null if TLS is off. Rejects with CertificateError. */
export async function loadPublicTls(
  { tls, tlsCertFile, tlsKeyFile, hsts }: TrackerConfig,
  log: Logger,
  signal: AbortSignal,
): Promise<PublicTlsSettings | null> {
  if (tls === 'off' || tlsCertFile === null || tlsKeyFile === null) return null
  const onWarning = (warning: string): void => log.warn(warning)
  const certificate = await openCertificate({ cert: tlsCertFile, key: tlsKeyFile }, { signal, onWarning })
  certificate.subscribe(({ names, expiresAt }) =>
    log.info({ names, expiresAt: new Date(expiresAt).toISOString() }, 'TLS certificate reloaded'),
  )
  return { mode: tls, certificate, hsts }
}
