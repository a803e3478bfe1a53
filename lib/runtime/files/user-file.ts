// Reads the files that users supply: it checks the size first, and decodes all text in the same way. Pipes
// work too, as in `--config <(...)`. For files that are reloaded, settled-file.ts builds on this.

import { closeSync, fstatSync, openSync, readFileSync, readSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { decodeText } from '@skep/wire/decode-text.ts'
import { formatNumber, formatSize } from '@skep/wire/format.ts'
import { contentLines } from '@skep/wire/lines.ts'
import { UsageError } from '../command.ts'
import { describeFileError } from '../errors.ts'

/** The limit for a file with a token, keys or another secret. */
export const MAX_SECRET_FILE_BYTES = 64 * 1024

export class FileTooLargeError extends Error {
  /** `sizeBytes` is unknown for a pipe. */
  constructor(maxBytes: number, sizeBytes?: number) {
    const size = sizeBytes === undefined ? '' : ` has ${formatNumber(sizeBytes)} bytes, which`
    super(`the file${size} is larger than the limit of ${formatSize(maxBytes)}`)
  }
}

/**
 * Returns the text of a file, or of standard input if `path` is `-`. Rejects with a `UsageError` that begins
 * with `name`, such as `--ca ca.pem`, and has the original error as its cause.
 */
export async function readTextFile(path: string, maxBytes: number, name = path): Promise<string> {
  try {
    return textOf(await readBytes(path, maxBytes))
  } catch (cause) {
    throw fileError(name, cause)
  }
}

/** Like `readTextFile`, but without standard input. */
export function readTextFileSync(path: string, maxBytes: number, name = path): string {
  try {
    return textOf(readBytesSync(path, maxBytes))
  } catch (cause) {
    throw fileError(name, cause)
  }
}

/** Returns the one line of a file with a token or a similar secret, or ''. Rejects like `readTextFile`. */
export async function readSecretFile(path: string, name = path): Promise<string> {
  return secretIn(await readTextFile(path, MAX_SECRET_FILE_BYTES, name), name)
}

/** Like `readSecretFile`, for the text of such a file. */
export function secretIn(text: string, name: string): string {
  const [first, second] = contentLines(text)
  if (second === undefined) return first?.text ?? ''
  throw new UsageError(
    `${name}: expected one line, but line ${second.number} is another; begin a comment with #`,
  )
}

/**
 * Returns the bytes of a file, or of standard input if `path` is `-`. Rejects with a `FileTooLargeError` or
 * the system's error, both of which `describeFileError` explains.
 */
export async function readBytes(path: string, maxBytes: number): Promise<Buffer> {
  if (path === '-') {
    checkSize(fstatSync(0).size, maxBytes)
    return await collectBytes(process.stdin, maxBytes)
  }
  await using file = await open(path)
  checkSize((await file.stat()).size, maxBytes)
  return await collectBytes(file.createReadStream({ autoClose: false }), maxBytes)
}

/** Like `readBytes`, but without standard input. */
export function readBytesSync(path: string, maxBytes: number): Buffer {
  const fd = openSync(path, 'r')
  try {
    const stats = fstatSync(fd)
    checkSize(stats.size, maxBytes)
    if (stats.isFile() && stats.size > 0) return readFileSync(fd)
    const buffer = Buffer.allocUnsafe(maxBytes + 1)
    for (let length = 0; length <= maxBytes;) {
      const count = readSync(fd, buffer, length, buffer.length - length, null)
      if (count === 0) return buffer.subarray(0, length)
      length += count
    }
    throw new FileTooLargeError(maxBytes)
  } finally {
    closeSync(fd)
  }
}

/** Reads to the end, but not beyond the limit, because pipes and devices have no size and may never end. */
async function collectBytes(stream: AsyncIterable<Buffer>, maxBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = []
  let length = 0
  for await (const chunk of stream) {
    length += chunk.length
    if (length > maxBytes) throw new FileTooLargeError(maxBytes)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks, length)
}

/** Throws a `FileTooLargeError` if the size exceeds the limit. */
export function checkSize(sizeBytes: number, maxBytes: number): void {
  if (sizeBytes > maxBytes) throw new FileTooLargeError(maxBytes, sizeBytes)
}

/** Returns the text of a file. Throws if it is something else, such as a film or a spreadsheet. */
export function textOf(bytes: Uint8Array): string {
  const text = decodeText(bytes)
  if (text.includes('\0')) throw new Error('it is not a text file; save it as plain text in UTF-8')
  return text
}

function fileError(name: string, cause: unknown): UsageError {
  return new UsageError(`${name === '-' ? 'standard input' : name}: ${describeFileError(cause)}`, { cause })
}
