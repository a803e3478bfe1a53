// Loads the control token, the secret that authorizes commands to this agent. It is stored in a file that
// only the agent's user can read.

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'

const MIN_TOKEN_LENGTH = 32

/**
 * Returns the token, generating it at the first start. Rejects if the stored token is too short or has
 * invalid characters.
 */
export async function loadOrCreateControlToken(dataDir: string): Promise<string> {
  const path = join(dataDir, 'control-token')
  const found = (await readFileIfExists(path))?.toString().trim()
  if (found === undefined) {
    const token = randomBytes(32).toString('base64url')
    await writeFileAtomic(path, `${token}\n`)
    return token
  }
  // Accept a stored token only if it is long enough and its characters are valid in an HTTP header.
  if (found.length >= MIN_TOKEN_LENGTH && /^[\w-]+$/.test(found)) return found
  throw new Error(
    `${path} contains no valid token: expected at least ${MIN_TOKEN_LENGTH} letters, digits, _ or -; delete the file to generate one`,
  )
}
