// The secret that lets a program command this agent: a file that only its user can read. Refuses: short ones.

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { readWhole, writeWhole } from './files.ts'

const LEAST_CHARACTERS = 32

/** Made at the first start. Rejects with what is wrong, as a sentence. */
export async function openToken(dataDir: string): Promise<string> {
  const path = join(dataDir, 'control-token')
  const found = (await readWhole(path))?.toString().trim()
  if (found === undefined) {
    const token = randomBytes(32).toString('base64url')
    await writeWhole(path, `${token}\n`)
    return token
  }
  // It travels in a header.
  if (found.length >= LEAST_CHARACTERS && /^[\w-]+$/.test(found)) return found
  throw new Error(
    `${path} contains no valid token: expected at least ${LEAST_CHARACTERS} letters, digits, _ or -; delete the file to generate one`,
  )
}
