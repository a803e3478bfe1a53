// Starts a local Web Push service for child processes. Its CA certificate is written to a file for their
// `--ca` flag.

import { writeFileSync } from 'node:fs'
import { createCertificateAuthority } from '../../cli/tls/certificate-authority.ts'
import { type PushService, startPushService } from '../../testing/push-service.ts'

/** Starts the service and writes its CA certificate to the path `ca`. */
export async function pushService(ca: string): Promise<PushService> {
  const authority = createCertificateAuthority('push test', 2)
  writeFileSync(ca, authority.pair.cert)
  return await startPushService(authority.issue({ names: ['localhost'], days: 1 }))
}
