// Entry point of `npm run image`. Builds the container image from this checkout without a container engine or
// registry. The image holds the running Node.js binary, its shared libraries, the workspaces and their
// dependencies. Apart from the base distribution, it matches the Dockerfile's image, because both follow
// image-paths.ts.

import { execFileSync } from 'node:child_process'
import {
  existsSync,
  lstatSync,
  readdirSync,
  readFileSync,
  realpathSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { parseArgs } from 'node:util'
import { type Entry, fileEntry, type ImageConfig, writeImage } from './archive.ts'
import { billOfMaterials } from './bill.ts'
import { APP, DATA, ownFiles, packages, ROOT, USER, unused, workspaces } from './image-paths.ts'
import { LOCAL_BUILDER, provenance, source } from './provenance.ts'

const HELP = `npm run image -- --output FILE [--name localhost/skep:dev] [--as-version X.Y.Z] [--sbom]

  --output FILE       a docker-archive: docker load, podman load, ctr -n k8s.io images import, kind load image-archive
  --name NAME:TAG     what it is called
  --as-version X.Y.Z  the version that the image says it is, instead of package.json's: to try an upgrade
  --sbom              beside it FILE.cdx.json, what is in it (CycloneDX), and FILE.provenance.json, what it was made
                      from (in-toto, SLSA provenance); neither is signed: cosign attest does that
  --builder URI       who builds, as the provenance says it; default ${LOCAL_BUILDER}`

/** Libraries that glibc loads dynamically for name resolution. ldd does not list them. */
const RESOLVER_LIBRARIES = ['libnss_files.so.2', 'libnss_dns.so.2', 'libresolv.so.2']

export const imageConfig = (version: string, revision: string): ImageConfig => ({
  Entrypoint: ['node', 'skep.ts'],
  Env: [
    'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin',
    'NODE_ENV=production',
    `SKEP_DATA_DIR=${DATA}`,
  ],
  WorkingDir: APP,
  User: `${USER}:${USER}`,
  Labels: {
    'org.opencontainers.image.title': 'skep',
    'org.opencontainers.image.description': 'A BitTorrent tracker cluster that survives losing a machine',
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
  Volumes: { [DATA]: {} },
})

/** Returns a layer builder that adds each entry's parent directories and removes duplicates. */
function layer(): { add: (entry: Entry) => void; entries: () => Entry[] } {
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
export function librariesOf(node: string): Map<string, string> {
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
  const { add, entries } = layer()
  add(fileEntry('usr/local/bin/node', node))
  for (const [path, from] of librariesOf(node)) add({ kind: 'file', path: path.slice(1), from, mode: 0o755 })
  const text = (path: string, lines: string): void =>
    add({ kind: 'bytes', path, mode: 0o644, bytes: Buffer.from(`${lines}\n`) })
  text('etc/passwd', `root:x:0:0::/:/sbin/nologin\nskep:x:${USER}:${USER}::${APP}:/sbin/nologin`)
  text('etc/group', `root:x:0:\nskep:x:${USER}:`)
  text('etc/nsswitch.conf', 'hosts: files dns')
  add({ kind: 'folder', path: 'tmp', mode: 0o1777 })
  return entries()
}

/** Returns the dependency layer: packages in npm's layout, and symlinks to the workspaces. */
function dependencyLayer(): Entry[] {
  const { add, entries } = layer()
  const walk = (folder: string): void => {
    for (const name of readdirSync(join(ROOT, folder)).sort()) {
      const path = join(folder, name)
      const state = lstatSync(join(ROOT, path))
      if (name === 'node_modules' || unused(path)) continue
      if (state.isDirectory()) walk(path)
      else if (state.isFile()) add(fileEntry(join(APP, path).slice(1), join(ROOT, path)))
    }
  }
  for (const folder of packages()) walk(folder)
  for (const name of workspaces())
    add({
      kind: 'link',
      path: `${APP.slice(1)}/node_modules/@skep/${name}`,
      target: `../../${name}`,
      mode: 0o777,
    })
  return entries()
}

/** Returns the application layer: the repository's files and the data directory. */
function applicationLayer(version: string | undefined): Entry[] {
  const { add, entries } = layer()
  for (const path of ownFiles()) {
    const to = join(APP, path).slice(1)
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
  add({ kind: 'folder', path: DATA.slice(1), mode: 0o755, owner: USER })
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
export function buildImage(options: ImageOptions): string {
  if (process.platform !== 'linux')
    throw new Error('an image for Linux is packed on Linux; elsewhere use the Dockerfile')
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  return writeImage(
    options.output,
    options.name,
    imageConfig(options.version ?? version, source().commit),
    [baseLayer(realpathSync(process.execPath)), dependencyLayer(), applicationLayer(options.version)],
    process.arch === 'arm64' ? 'arm64' : 'amd64',
  )
}

/** Writes the SBOM and the provenance statement next to the image. */
function writeAttestations(output: string, name: string, id: string, builder: string): void {
  const node = realpathSync(process.execPath)
  const bill = billOfMaterials(id, node, librariesOf(node))
  writeFileSync(`${output}.cdx.json`, text(bill))
  const statement = provenance({ output, name, id, builder, bill, source: source() })
  writeFileSync(`${output}.provenance.json`, text(statement))
  process.stdout.write(
    `${output}.cdx.json: ${bill.components.length} components; ${output}.provenance.json\n`,
  )
}

const text = (value: object): string => `${JSON.stringify(value, null, 2)}\n`

function main(): number {
  try {
    const { values } = parseArgs({
      options: {
        output: { type: 'string' },
        name: { type: 'string', default: 'localhost/skep:dev' },
        'as-version': { type: 'string' },
        sbom: { type: 'boolean', default: false },
        builder: { type: 'string', default: LOCAL_BUILDER },
        help: { type: 'boolean' },
      },
    })
    if (values.help === true || values.output === undefined) {
      process.stdout.write(`${HELP}\n`)
      return values.help === true ? 0 : 64
    }
    if (values.sbom && values.output === '-')
      throw new Error('--sbom writes files beside the image: --output must name one')
    const id = buildImage({ output: values.output, name: values.name, version: values['as-version'] })
    if (values.sbom) writeAttestations(values.output, values.name, id, values.builder)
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

if (import.meta.main) process.exit(main())
