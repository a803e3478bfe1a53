// Adds CAs to the process's default trust store. The built-in CAs stay trusted.

import { readFile } from 'node:fs/promises'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { UsageError } from '../command.ts'
import { describeFileError } from '../errors.ts'
import { parsePemCertificates } from './certificates.ts'

/**
 * Trusts the certificates in the PEM file given by `--ca`. Does nothing if `path` is null. Rejects with
 * `UsageError` or `CertificateError`.
 */
export async function trustCaFile(path: string | null): Promise<void> {
  if (path === null) return
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    throw new UsageError(`--ca ${path}: ${describeFileError(error)}`)
  })
  const certificates = parsePemCertificates(path, text).map((certificate) => certificate.toString())
  setDefaultCACertificates([...getCACertificates('default'), ...certificates])
}
