// Writes tar files, and container images in docker-archive format, which container engines and containerd can
// load. The output is deterministic.

import { createHash } from 'node:crypto'
import { createWriteStream, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { pack } from 'tar-stream'

/** One entry of a layer. `path` has no leading slash, and the owner defaults to root. */
export type Entry = {
  readonly path: string
  readonly mode: number
  readonly owner?: number
} & (
  | { readonly kind: 'folder' }
  | { readonly kind: 'link'; readonly target: string }
  | { readonly kind: 'file'; readonly from: string }
  | { readonly kind: 'bytes'; readonly bytes: Uint8Array }
)

/** The `config` section of an OCI image configuration. */
export type ImageConfig = {
  readonly Entrypoint: readonly string[]
  readonly Env: readonly string[]
  readonly WorkingDir: string
  readonly User: string
  readonly Labels: Readonly<Record<string, string>>
  readonly ExposedPorts: Readonly<Record<string, object>>
  readonly Volumes: Readonly<Record<string, object>>
}

const TAR_ENTRY_TYPES = { file: 'file', bytes: 'file', link: 'symlink', folder: 'directory' } as const

/**
 * Writes a tar file, or to standard output if `to` is `-`. A name that ends in `gz` selects gzip compression.
 * Returns the SHA-256 of the uncompressed archive in hex.
 */
export async function writeTar(to: string, entries: Iterable<Entry>): Promise<string> {
  const archive = pack()
  for (const entry of entries) {
    const header = {
      name: entry.kind === 'folder' ? `${entry.path}/` : entry.path,
      type: TAR_ENTRY_TYPES[entry.kind],
      linkname: entry.kind === 'link' ? entry.target : '',
      mode: entry.mode,
      uid: entry.owner ?? 0,
      gid: entry.owner ?? 0,
      mtime: new Date(0),
    }
    if (entry.kind === 'file') archive.entry(header, readFileSync(entry.from))
    else archive.entry(header, entry.kind === 'bytes' ? entry.bytes : '')
  }
  archive.finalize()
  const hash = createHash('sha256')
  async function* hashed(): AsyncIterable<Uint8Array> {
    for await (const chunk of archive as AsyncIterable<Uint8Array>) {
      hash.update(chunk)
      yield chunk
    }
  }
  const output = to === '-' ? process.stdout : createWriteStream(to)
  await (to.endsWith('gz') ? pipeline(hashed, createGzip(), output) : pipeline(hashed, output))
  return hash.digest('hex')
}

/**
 * Writes an image with the given layers, lowest first, under a name such as localhost/skep:dev. Returns the
 * image ID: the SHA-256 of the configuration, which includes the layer digests.
 */
export async function writeImage(
  to: string,
  name: string,
  config: ImageConfig,
  layers: readonly Iterable<Entry>[],
  architecture: 'amd64' | 'arm64',
): Promise<string> {
  const work = mkdtempSync(join(tmpdir(), 'skep-image-'))
  try {
    const written: { path: string; digest: string }[] = []
    for (const entries of layers) {
      const path = join(work, `layer${written.length}.tar`)
      written.push({ path, digest: await writeTar(path, entries) })
    }
    const description = {
      architecture,
      os: 'linux',
      created: '1970-01-01T00:00:00Z',
      config,
      rootfs: { type: 'layers', diff_ids: written.map((layer) => `sha256:${layer.digest}`) },
      history: written.map(() => ({ created: '1970-01-01T00:00:00Z', created_by: 'npm run image' })),
    }
    const bytes = (value: unknown): Buffer => Buffer.from(JSON.stringify(value))
    const digest = createHash('sha256').update(bytes(description)).digest('hex')
    const names = written.map((layer) => `${layer.digest}.tar`)
    await writeTar(to, [
      { kind: 'bytes', path: `${digest}.json`, mode: 0o644, bytes: bytes(description) },
      ...written.map((layer, i): Entry => ({ kind: 'file', path: names[i]!, mode: 0o644, from: layer.path })),
      {
        kind: 'bytes',
        path: 'manifest.json',
        mode: 0o644,
        bytes: bytes([{ Config: `${digest}.json`, RepoTags: [name], Layers: names }]),
      },
    ])
    return digest
  } finally {
    rmSync(work, { recursive: true, force: true })
  }
}

/** Returns an entry for a file, with mode 0755 if the source is executable and 0644 otherwise. */
export function fileEntry(path: string, from: string): Entry {
  return {
    kind: 'file',
    path,
    from,
    mode: (statSync(from).mode & 0o111) === 0 ? 0o644 : 0o755,
  }
}

export function textEntry(path: string, text: string, mode = 0o644): Entry {
  return {
    kind: 'bytes',
    path,
    mode,
    bytes: Buffer.from(text),
  }
}

/** Returns entries for the file or all files at `root`/`path`, sorted, with paths relative to `root`. */
export function fileEntriesAt(root: string, path: string): Entry[] {
  return statSync(join(root, path)).isDirectory()
    ? readdirSync(join(root, path))
        .filter((name) => name !== 'node_modules' && !name.startsWith('.'))
        .sort()
        .flatMap((name) => fileEntriesAt(root, join(path, name)))
    : [fileEntry(path, join(root, path))]
}

export function inFolder(folder: string, entries: readonly Entry[]): Entry[] {
  return entries.map((entry) => ({ ...entry, path: join(folder, entry.path) }))
}

/** Returns the entries without duplicates, each preceded by the entries of its parent folders. */
export function withParentFolders(entries: readonly Entry[]): Entry[] {
  const all = new Map<string, Entry>()
  const addParents = (path: string): void => {
    const folder = dirname(path)
    if (folder === '.' || all.has(folder)) return
    addParents(folder)
    all.set(folder, { kind: 'folder', path: folder, mode: 0o755 })
  }
  for (const entry of entries) {
    addParents(entry.path)
    all.set(entry.path, entry)
  }
  return [...all.values()]
}
