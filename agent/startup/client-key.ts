// Loads the client key that signs announces to private trackers (`--client-key-file`).

import { readFile } from 'node:fs/promises'
import { UsageError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { readClientKey } from '@skep/wire/crypto/signing.ts'
import { TrackerRequestSigner } from '../discovery/trackers/signer.ts'

/**
 * Returns a signer of announces for the client key at `path`, or null if `path` is null. Rejects
 * with a `UsageError` if the file is unreadable or contains no key.
 */
export async function loadAnnounceSigner(
  path: string | null,
  signsForPrivateTorrents: boolean,
): Promise<TrackerRequestSigner | null> {
  if (path === null) return null
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    throw new UsageError(`--client-key-file ${path}: ${describeFileError(error)}`)
  })
  const key = readClientKey(text)
  if (key !== null) return new TrackerRequestSigner(key, signsForPrivateTorrents)
  throw new UsageError(
    `--client-key-file ${path} contains no client key; create one with skep ctl keys add NAME`,
  )
}
