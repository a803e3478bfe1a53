// Defines the files of an installation. The npm package, the archive and the image all contain them.

import { existsSync, readdirSync, readFileSync, realpathSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { NATIVE_PACKAGES } from '../bundle.ts'
import { type Entry, fileEntriesAt, fileEntry, textEntry } from './archive.ts'
import { BUNDLE_DIR, buildReleaseBundle, type ReleaseBundle } from './bundle.ts'
import { LIBRARY_EXPORTS, libraryFiles } from './library.ts'
import { NODE_ENGINES, RUNTIME_CHECK } from './runtimes.ts'
import { ROOT } from './version.ts'

const LICENSE_FILE_PATTERN = /^(licen[sc]e|copying|notice)/i
const NOTICES_INTRODUCTION = `Skep includes the following software. The source code of each package is published on npm under the name and
version shown. The licenses of the web UI's libraries are in pwa/built/licenses*.txt. The packages in node_modules
contain their own licenses.`

type Manifest = {
  name: string
  version: string
  description: string
  license: string
  dependencies?: Record<string, string>
  optionalDependencies?: Record<string, string>
}

function readText(path: string): string {
  return readFileSync(path, 'utf8').trim()
}

function readManifest(folder: string): Manifest {
  return JSON.parse(readText(join(folder, 'package.json')))
}

function installedDirOf(name: string): string {
  return join(ROOT, 'node_modules', name)
}

/** A script that checks the runtime and then starts Skep. Old versions can parse it. */
const LAUNCHER_SCRIPT = `#!/usr/bin/env node
${RUNTIME_CHECK}
if (problem) {
  console.error(\`skep: \${problem}, or install the Linux archive, which includes it\`)
  process.exit(70)
}
await import('./${BUNDLE_DIR}/compile-cache.mjs')
await (await import('./${BUNDLE_DIR}/main.mjs')).main()
`

/** `typePackages` is null for an installation without the library. */
function packageJson(version: string, typePackages: readonly string[] | null = null): string {
  const { name, description, license } = readManifest(ROOT)
  const manifest = {
    name,
    version,
    description,
    license,
    type: 'module',
    bin: { skep: 'skep.js' },
    ...(typePackages && { exports: LIBRARY_EXPORTS }),
    engines: { node: NODE_ENGINES },
    dependencies: Object.fromEntries(
      [...NATIVE_PACKAGES, ...(typePackages ?? [])].map((one) => [
        one,
        readManifest(installedDirOf(one)).version,
      ]),
    ),
  }
  return `${JSON.stringify(manifest, null, 2)}\n`
}

/**
 * Returns the license files of a package. If it has none, returns the copyright headers of its `modules`,
 * because the bundler removes them.
 */
function licenseTextsOf(folder: string, modules: readonly string[]): string[] {
  const files = readdirSync(folder).filter((file) => LICENSE_FILE_PATTERN.test(file))
  if (files.length > 0) return files.sort().map((file) => readText(join(folder, file)))
  return [
    ...new Set(modules.flatMap((path) => /^\/\/ Copyright.*(\n\/\/.*)*/m.exec(readText(path))?.[0] ?? [])),
  ]
}

/** Returns the license notices of the Raft core and of the bundled packages. */
function thirdPartyNotices({ modulesByPackage }: ReleaseBundle): string {
  const section = (title: string, texts: readonly string[]): string =>
    [`${'='.repeat(80)}\n${title}`, ...texts].join('\n\n')
  const raftFiles = ['lib/raft/NOTICE', 'lib/raft/licenses'].flatMap((path) => fileEntriesAt(ROOT, path))
  const raft = section(
    'lib/raft/raft.wasm.zst',
    raftFiles.map(({ path }) => readText(join(ROOT, path))),
  )
  const packages = [...modulesByPackage].map(([folder, modules]) => {
    const { name, version, license } = readManifest(folder)
    return section(`${name} ${version}, license: ${license}`, licenseTextsOf(folder, modules))
  })
  return `${[NOTICES_INTRODUCTION, raft, ...packages].join('\n\n')}\n`
}

let cachedBundle: Promise<ReleaseBundle> | undefined

function bundleOfThisTree(): Promise<ReleaseBundle> {
  cachedBundle ??= buildReleaseBundle()
  return cachedBundle
}

/** Returns the files that do not depend on the platform, for an installation that reports `version`. */
export async function applicationFiles(version: string, bundle = bundleOfThisTree()): Promise<Entry[]> {
  const { files, dataPaths } = await bundle
  return [
    textEntry('package.json', packageJson(version)),
    textEntry('skep.js', LAUNCHER_SCRIPT, 0o755),
    textEntry('THIRD-PARTY-NOTICES.txt', thirdPartyNotices(await bundle)),
    ...['LICENSE', 'README.md', 'CHANGELOG.md', ...dataPaths].flatMap((path) => fileEntriesAt(ROOT, path)),
    ...files,
  ]
}

/** Returns the files of the npm package: the application and the library. */
export async function packageFiles(version: string): Promise<Entry[]> {
  const { files, packages } = libraryFiles((await bundleOfThisTree()).libraryExports)
  const application = (await applicationFiles(version)).filter(({ path }) => path !== 'package.json')
  return [textEntry('package.json', packageJson(version, packages)), ...application, ...files]
}

/** Adds an installed package and its dependencies to `names`. Throws if a required one is not installed. */
function addWithDependencies(names: Set<string>, name: string): void {
  if (existsSync(join(installedDirOf(name), 'node_modules')))
    throw new Error(`cannot package ${name}: it has nested dependencies; run npm dedupe`)
  const { dependencies = {}, optionalDependencies = {} } = readManifest(installedDirOf(name))
  names.add(name)
  const optional = Object.keys(optionalDependencies).filter((one) => existsSync(installedDirOf(one)))
  for (const one of [...Object.keys(dependencies), ...optional])
    if (!names.has(one)) addWithDependencies(names, one)
}

/**
 * Returns false for package files that are not needed at run time, or that are built for another platform.
 */
function isNeededPackageFile({ path }: Entry): boolean {
  if (LICENSE_FILE_PATTERN.test(path.split('/').at(-1)!)) return true
  const platform = /\/prebuilds\/([^/]+)\//.exec(path)?.[1]
  if (platform !== undefined && platform !== `${process.platform}-${process.arch}`) return false
  return /\.([cm]?js|json|node)$/.test(path) && !/\/(test|deps|vendor)\//.test(path)
}

/**
 * Returns the files that an installation without npm needs in addition: the native packages for this
 * platform, and `skep.ts`. The operator and `bin/skep` start that file. Node.js follows the link, so it does
 * not load its type stripper.
 */
export function standaloneFiles(): Entry[] {
  const names = new Set<string>()
  for (const name of NATIVE_PACKAGES) addWithDependencies(names, name)
  return [
    ...[...names]
      .sort()
      .flatMap((name) => fileEntriesAt(ROOT, `node_modules/${name}`).filter(isNeededPackageFile)),
    { kind: 'link', path: 'skep.ts', target: 'skep.js', mode: 0o777 },
  ]
}

/** Returns the running Node.js binary and its license, at the given paths. */
export function nodeFiles(binaryPath: string, licensePath: string): Entry[] {
  const binary = realpathSync(process.execPath)
  const license = join(dirname(binary), '../LICENSE')
  if (!existsSync(license))
    throw new Error(`cannot package ${binary}: ${license} is missing; start the build with npm run`)
  return [fileEntry(binaryPath, binary), fileEntry(licensePath, license)]
}
