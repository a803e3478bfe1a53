// Generates the image's software bill of materials (CycloneDX 1.6): Node.js with its bundled components, the
// shared libraries, and each packed npm package as recorded in package-lock.json. `npm sbom` is not used
// because it lists the packages of every platform. The output is deterministic and needs no network access.

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { directDependencies, packages, ROOT, workspaces } from './image-paths.ts'

export type Component = {
  readonly type: 'library' | 'platform' | 'container'
  readonly 'bom-ref': string
  readonly name: string
  readonly version: string
  readonly purl?: string
  readonly hashes?: readonly { readonly alg: 'SHA-256' | 'SHA-512'; readonly content: string }[]
  readonly licenses?: readonly object[]
  readonly components?: readonly Component[]
}

export type Sbom = {
  readonly bomFormat: 'CycloneDX'
  readonly specVersion: '1.6'
  readonly serialNumber: string
  readonly version: 1
  readonly metadata: { readonly component: Component }
  readonly components: readonly Component[]
  readonly dependencies: readonly { readonly ref: string; readonly dependsOn: readonly string[] }[]
}

export const sha256 = (bytes: Uint8Array | string): string => createHash('sha256').update(bytes).digest('hex')

/**
 * Returns the SBOM. `id` is the image ID (SHA-256), and `libraries` maps paths in the image to paths on the
 * host.
 */
export function billOfMaterials(id: string, node: string, libraries: ReadonlyMap<string, string>): Sbom {
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  const locked = readLock()
  const folders = packages()
  const refOf = (folder: string): string => purlOf(folder, locked)
  const runtime = nodeOf(node)
  const shared = [...libraries].map(([path, from]) => libraryOf(path, from))
  const direct = new Set(workspaces().flatMap(directDependencies).map(refOf))
  return {
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    serialNumber: `urn:uuid:${uuidOf(id)}`,
    version: 1,
    metadata: {
      component: {
        type: 'container',
        'bom-ref': 'skep',
        name: 'skep',
        version,
        hashes: [{ alg: 'SHA-256', content: id }],
        licenses: licence('MIT'),
      },
    },
    components: [runtime, ...shared, ...folders.map((folder) => packageOf(folder, locked))],
    dependencies: [
      { ref: 'skep', dependsOn: [runtime['bom-ref'], ...[...direct].sort()] },
      { ref: runtime['bom-ref'], dependsOn: shared.map((c) => c['bom-ref']) },
      ...folders.map((folder) => ({
        ref: refOf(folder),
        dependsOn: directDependencies(folder).map(refOf).sort(),
      })),
    ],
  }
}

type Locked = { readonly version: string; readonly integrity?: string; readonly license?: string }

const readLock = (): Readonly<Record<string, Locked>> => {
  const text = readFileSync(join(ROOT, 'package-lock.json'), 'utf8')
  return (JSON.parse(text) as { packages: Record<string, Locked> }).packages
}

const nameOf = (folder: string): string => folder.slice(folder.lastIndexOf('node_modules/') + 13)

const entryOf = (folder: string, locked: Readonly<Record<string, Locked>>): Locked => {
  const entry = locked[folder]
  if (entry === undefined)
    throw new Error(`${folder} is installed, but package-lock.json does not know it: npm ci`)
  return entry
}

const purlOf = (folder: string, locked: Readonly<Record<string, Locked>>): string =>
  `pkg:npm/${nameOf(folder).replace('@', '%40')}@${entryOf(folder, locked).version}`

function packageOf(folder: string, locked: Readonly<Record<string, Locked>>): Component {
  const { version, integrity = '', license } = entryOf(folder, locked)
  const [, sha512] = /^sha512-(\S+)/.exec(integrity) ?? []
  const purl = purlOf(folder, locked)
  return {
    type: 'library',
    'bom-ref': purl,
    name: nameOf(folder),
    version,
    purl,
    ...(sha512 === undefined
      ? {}
      : { hashes: [{ alg: 'SHA-512', content: Buffer.from(sha512, 'base64').toString('hex') }] }),
    ...(license === undefined ? {} : { licenses: licence(license) }),
  }
}

/** Returns the CycloneDX `licenses` value for an SPDX identifier or expression. */
const licence = (text: string): object[] =>
  /[ (]/.test(text) ? [{ expression: text }] : [{ license: { id: text } }]

/**
 * Returns the Node.js component. Its bundled libraries, such as OpenSSL, are listed because they have their
 * own vulnerabilities.
 */
function nodeOf(path: string): Component {
  const { node, modules: _, ...inside } = process.versions
  const ref = `pkg:generic/node@${node}`
  return {
    type: 'platform',
    'bom-ref': ref,
    name: 'node',
    version: node,
    purl: ref,
    hashes: [{ alg: 'SHA-256', content: sha256(readFileSync(path)) }],
    components: Object.entries(inside).map(([name, version]) => ({
      type: 'library',
      'bom-ref': `${ref}#${name}`,
      name,
      version: version ?? '',
      purl: `pkg:generic/${name}@${encodeURIComponent(version ?? '')}`,
    })),
  }
}

function libraryOf(path: string, from: string): Component {
  const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } }
  const content = sha256(readFileSync(from))
  const isGlibc = /^(ld-|lib(c|m|dl|rt|pthread|resolv|nss_\w+)\.so)/.test(basename(path))
  return {
    type: 'library',
    'bom-ref': `file:${path}`,
    name: basename(path),
    version: isGlibc ? `glibc ${header.glibcVersionRuntime}` : (/\.so\.([\d.]+)$/.exec(from)?.[1] ?? ''),
    hashes: [{ alg: 'SHA-256', content }],
  }
}

/** Derives a version 8 UUID (RFC 9562) from the image ID, so that the serial number is reproducible. */
const uuidOf = (id: string): string =>
  `${id.slice(0, 8)}-${id.slice(8, 12)}-8${id.slice(13, 16)}-8${id.slice(17, 20)}-${id.slice(20, 32)}`
