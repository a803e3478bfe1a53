// Maps a torrent's files to the URLs of a web seed (BEP 19).

import type { Contents } from '@skep/wire/bittorrent/contents.ts'

/**
 * Returns a file's URL on a web seed. For a multi-file torrent, the torrent name and the file's path are
 * appended to `base`. For a single file, `base` is the file's URL, or its directory if it ends with `/`.
 */
export function webSeedFileUrl(base: string, { folder, name, files }: Contents, file: number): string {
  if (!folder) return base.endsWith('/') ? base + encodeURIComponent(name) : base
  const path = [name, ...files[file]!.path].map(encodeURIComponent).join('/')
  return base.endsWith('/') ? base + path : `${base}/${path}`
}
