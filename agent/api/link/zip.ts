// Streams files as one uncompressed ZIP, which uses ZIP64 where it must (APPNOTE 4.3.14).

import { sep } from 'node:path'
import { type PassThrough, Readable } from 'node:stream'
import { ZipFile } from 'yazl'

type ZipEntry = { readonly path: string; readonly size: number; read(): AsyncIterable<Uint8Array> }

/** Returns the archive and its size. It reads one file at a time, and is destroyed if a read fails. */
export async function createZip(entries: readonly ZipEntry[], signal: AbortSignal) {
  const file = new ZipFile()
  const zip = file.outputStream as PassThrough
  const fail = (): void => void zip.destroy()
  file.on('error', fail)
  // On Windows, a backslash or a drive letter would lead out of the directory.
  for (const { path, size, read } of entries)
    file.addReadStreamLazy(
      path.replaceAll(sep, '/').replace(/\\|(?<=^\w):/g, '_'),
      { size, compress: false },
      (done) => done(null, Readable.from(read(), { objectMode: false, signal }).on('error', fail)),
    )
  return {
    zip,
    sizeBytes: await new Promise<number>((resolve) => file.end(undefined, resolve as () => void)),
  }
}
