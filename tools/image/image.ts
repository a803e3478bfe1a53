// Entry point of `npm run image`. Builds the container image from this checkout without a container engine or
// registry. The image holds the running Node.js binary, its shared libraries, the workspaces and their
// dependencies. Apart from the base distribution, it matches the Dockerfile's image, because both follow
// contents.ts.

import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, lstatSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { parseArgs } from 'node:util'
import { type Entry, fileEntry, type ImageConfig, writeImage } from './archive.ts'
import {
  APP_DIR,
  DATA_DIR,
  isUnusedPackageFile,
  listProjectFiles,
  listRuntimePackages,
  listWorkspaces,
  ROOT,
  USER_ID,
} from './contents.ts'

const HELP = `Usage: npm run image -- --output FILE [--name NAME:TAG] [--as-version X.Y.Z]

  --output FILE       Archive to write, or - for standard output. Load it with docker load, podman load,
                      ctr -n k8s.io images import, or kind load image-archive.
  --name NAME:TAG     Image name (default: localhost/skep:dev).
  --as-version X.Y.Z  Version that the image reports instead of the one in package.json, to test upgrades.`

/** Libraries that glibc loads dynamically for name resolution. ldd does not list them. */
const RESOLVER_LIBRARIES = ['libnss_files.so.2', 'libnss_dns.so.2', 'libresolv.so.2']

export const imageConfig = (version: string, revision: string): ImageConfig => ({
  Entrypoint: ['node', 'skep.ts'],
  Env: [
    'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin',
    'NODE_ENV=production',
    `SKEP_DATA_DIR=${DATA_DIR}`,
  ],
  WorkingDir: APP_DIR,
  User: `${USER_ID}:${USER_ID}`,
  Labels: {
    'org.opencontainers.image.title': 'skep',
    'org.opencontainers.image.description': 'A highly available BitTorrent tracker, replicated with Raft',
    'org.opencontainers.image.licenses': 'MIT',
    'org.opencontainers.image.version': version,
    'org.opencontainers.image.revision': revision,
  },
  ExposedPorts: {
    '6969/udp': {},
    '8167/tcp': {},
    '8168/tcp': {},
    '8169/tcp': {},
    '5560/tcp': {},
    '5556/udp': {},
    '8170/tcp': {},
  },
  Volumes: { [DATA_DIR]: {} },
})

/** Returns a layer builder that adds each entry's parent directories and removes duplicates. */
function createLayerBuilder(): { add: (entry: Entry) => void; entries: () => Entry[] } {
  const all = new Map<string, Entry>()
  const addParents = (path: string): void => {
    const folder = dirname(path)
    if (folder === '.' || all.has(folder)) return
    addParents(folder)
    all.set(folder, { kind: 'folder', path: folder, mode: 0o755 })
  }
  return {
    add(entry) {
      addParents(entry.path)
      all.set(entry.path, entry)
    },
    entries: () => [...all.values()],
  }
}

/** Returns a program's shared libraries, as a map from the path that the loader uses to the real path. */
export function findSharedLibraries(node: string): Map<string, string> {
  const named = execFileSync('ldd', [node], { encoding: 'utf8' }).matchAll(/(\/\S+)/g)
  const libraries = new Set([...named].map((match) => match[1]!))
  const libc = [...libraries].find((path) => /\/libc\.so\.6$/.test(path))
  for (const name of RESOLVER_LIBRARIES) {
    const path = join(dirname(libc ?? '/lib'), name)
    if (existsSync(path)) libraries.add(path)
  }
  return new Map([...libraries].sort().map((path) => [path, realpathSync(path)]))
}

/** Returns the base layer: Node.js, its libraries and the files in /etc that it reads. */
function baseLayer(node: string): Entry[] {
  const { add, entries } = createLayerBuilder()
  add(fileEntry('usr/local/bin/node', node))
  for (const [path, from] of findSharedLibraries(node))
    add({ kind: 'file', path: path.slice(1), from, mode: 0o755 })
  const text = (path: string, lines: string): void =>
    add({ kind: 'bytes', path, mode: 0o644, bytes: Buffer.from(`${lines}\n`) })
  text('etc/passwd', `root:x:0:0::/:/sbin/nologin\nskep:x:${USER_ID}:${USER_ID}::${APP_DIR}:/sbin/nologin`)
  text('etc/group', `root:x:0:\nskep:x:${USER_ID}:`)
  text('etc/nsswitch.conf', 'hosts: files dns')
  add({ kind: 'folder', path: 'tmp', mode: 0o1777 })
  return entries()
}

/** Returns the dependency layer: packages in npm's layout, and symlinks to the workspaces. */
function dependencyLayer(): Entry[] {
  const { add, entries } = createLayerBuilder()
  const walk = (folder: string): void => {
    for (const name of readdirSync(join(ROOT, folder)).sort()) {
      const path = join(folder, name)
      const state = lstatSync(join(ROOT, path))
      if (name === 'node_modules' || isUnusedPackageFile(path)) continue
      if (state.isDirectory()) walk(path)
      else if (state.isFile()) add(fileEntry(join(APP_DIR, path).slice(1), join(ROOT, path)))
    }
  }
  for (const folder of listRuntimePackages()) walk(folder)
  for (const name of listWorkspaces())
    add({
      kind: 'link',
      path: `${APP_DIR.slice(1)}/node_modules/@skep/${name}`,
      target: `../../${name}`,
      mode: 0o777,
    })
  return entries()
}

/** Returns the application layer: the repository's files and the data directory. */
function applicationLayer(version: string | undefined): Entry[] {
  const { add, entries } = createLayerBuilder()
  for (const path of listProjectFiles()) {
    const to = join(APP_DIR, path).slice(1)
    if (path === 'package.json' && version !== undefined) {
      const manifest = { ...JSON.parse(readFileSync(join(ROOT, path), 'utf8')), version }
      add({
        kind: 'bytes',
        path: to,
        mode: 0o644,
        bytes: Buffer.from(`${JSON.stringify(manifest, null, 2)}\n`),
      })
    } else add(fileEntry(to, join(ROOT, path)))
  }
  add({ kind: 'folder', path: DATA_DIR.slice(1), mode: 0o755, owner: USER_ID })
  return entries()
}

export type ImageOptions = {
  readonly output: string
  readonly name: string
  readonly version?: string | undefined
}

/**
 * Builds the image and returns its ID. The most frequently changed of the three layers is on top, so that
 * image versions share the Node.js layer.
 */
export async function buildImage(options: ImageOptions): Promise<string> {
  if (process.platform !== 'linux')
    throw new Error('the image builder runs only on Linux; use the Dockerfile instead')
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  const git = spawnSync('git', ['rev-parse', 'HEAD'], { cwd: ROOT, encoding: 'utf8' })
  return writeImage(
    options.output,
    options.name,
    imageConfig(options.version ?? version, git.status === 0 ? git.stdout.trim() : ''),
    [baseLayer(realpathSync(process.execPath)), dependencyLayer(), applicationLayer(options.version)],
    process.arch === 'arm64' ? 'arm64' : 'amd64',
  )
}

async function main(): Promise<number> {
  try {
    const { values } = parseArgs({
      options: {
        output: { type: 'string' },
        name: { type: 'string', default: 'localhost/skep:dev' },
        'as-version': { type: 'string' },
        help: { type: 'boolean' },
      },
    })
    if (values.help === true || values.output === undefined) {
      process.stdout.write(`${HELP}\n`)
      return values.help === true ? 0 : 64
    }
    await buildImage({ output: values.output, name: values.name, version: values['as-version'] })
    if (values.output !== '-')
      process.stdout.write(
        `${values.output}: ${values.name}, ${(statSync(values.output).size / 1e6).toFixed(0)} MB\n`,
      )
    return 0
  } catch (error) {
    process.stderr.write(`image: ${(error as Error).message}\n`)
    return 1
  }
}

if (import.meta.main) process.exitCode = await main()
