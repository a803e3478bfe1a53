// The client key that the agent was given for private trackers. Refuses: to begin without it where one was
// named.

import { readFile } from 'node:fs/promises'
import { UsageError } from '@skep/cli/command.ts'
import { fileFault } from '@skep/cli/complain.ts'
import { readClientKey } from '@skep/wire/signing.ts'
import { Signer } from './finding/trackers/signer.ts'

/** `forPrivate`: see Signer. Rejects: UsageError. */
export async function openSigner(path: string | null, forPrivate: boolean): Promise<Signer | null> {
  if (path === null) return null
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    throw new UsageError(`--client-key-file ${path}: ${fileFault(error)}`)
  })
  const key = readClientKey(text)
  if (key !== null) return new Signer(key, forPrivate)
  throw new UsageError(
    `--client-key-file ${path} contains no client key; create one with skep ctl keys add NAME`,
  )
}
