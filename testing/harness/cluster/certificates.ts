// Writes the replicas' TLS files: one certificate for all replicas, as in a Kubernetes Secret. Each file is
// replaced atomically by a rename, as certificate renewal tools do.

import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CertificateAuthority } from '@skep/cli/tls/certificate-authority.ts'

export class ReplicaCertificates {
  private readonly folder: string
  private readonly names: readonly string[]

  /** Issues a certificate for the replica `names` from `ca`, and trusts that CA. */
  constructor(folder: string, names: readonly string[], ca: CertificateAuthority) {
    this.folder = folder
    this.names = names
    this.issue(ca)
    this.trust(ca)
  }

  /** The flags that point a replica at these files. */
  get options(): string[] {
    return ['cert', 'key', 'ca'].map((what) => `--replica-tls-${what}=${join(this.folder, `tls.${what}`)}`)
  }

  issue(ca: CertificateAuthority): void {
    const { cert, key } = ca.issue({ names: this.names, days: 30 })
    this.write('key', key)
    this.write('cert', cert)
  }

  trust(...authorities: readonly CertificateAuthority[]): void {
    this.write('ca', authorities.map(({ pair }) => pair.cert).join(''))
  }

  private write(what: string, text: string): void {
    const path = join(this.folder, `tls.${what}`)
    writeFileSync(`${path}.new`, text, { mode: 0o600 })
    renameSync(`${path}.new`, path)
  }
}
