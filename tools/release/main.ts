// Entry point of `npm run release`. Builds the artifacts of a release and their checksums. It publishes
// nothing.

import { createHash } from 'node:crypto'
import { chmodSync, mkdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { applicationFiles, nodeFiles, packageFiles, standaloneFiles } from './application.ts'
import { type Entry, fileEntriesAt, inFolder, withParentFolders, writeTar } from './archive.ts'
import { buildImage } from './image.ts'
import { ROOT, VERSION } from './version.ts'

const HELP = `Usage: npm run release -- [ARTIFACT...] [--output FOLDER]

Build the named artifacts, or all except \`folder\`, into FOLDER (default: dist), and list them in SHA256SUMS.

  package  The npm package. It does not include Node.js.
  archive  The archive with Node.js, for Linux on the architecture of this machine.
  image    The container image, for docker load. Its name is localhost/skep:VERSION.
  charts   The Helm charts.
  folder   The application with its native packages, unpacked in FOLDER/skep. The Dockerfile uses it.`

const PLATFORM = `linux-${process.arch}`

/** The file name of each artifact. Only the npm package matches `skep-*.tgz`. */
export const FILE_NAMES = {
  package: `skep-${VERSION}.tgz`,
  archive: `skep-${VERSION}-${PLATFORM}.tar.gz`,
  image: `skep-${VERSION}-image-${PLATFORM}.tar.gz`,
  charts: {
    skep: `chart-skep-${VERSION}.tgz`,
    'skep-operator': `chart-skep-operator-${VERSION}.tgz`,
    'skep-csi': `chart-skep-csi-${VERSION}.tgz`,
  },
}

const ARCHIVE_PATHS = [
  'bin/skep',
  'manifests/systemd',
  'ARCHITECTURE.md',
  'SECURITY.md',
  'charts/skep/files/alerts.yaml',
  'charts/skep/files/dashboard.json',
]

/** Returns the files that the archive has in addition to the application. */
function archiveExtras(): Entry[] {
  return [
    ...nodeFiles('node_modules/.bin/node', 'NODE-LICENSE'),
    ...ARCHIVE_PATHS.flatMap((path) => fileEntriesAt(ROOT, path)),
    ...fileEntriesAt(ROOT, 'docs').filter(({ path }) => path.endsWith('.md')),
  ]
}

function writeFolder(folder: string, entries: readonly Entry[]): void {
  for (const entry of withParentFolders(entries)) {
    const path = join(folder, entry.path)
    if (entry.kind === 'link') symlinkSync(entry.target, path)
    else {
      if (entry.kind === 'folder') mkdirSync(path)
      else writeFileSync(path, entry.kind === 'file' ? readFileSync(entry.from) : entry.bytes)
      chmodSync(path, entry.mode)
    }
  }
}

/** Each builder writes into `output`, and returns the names of the files to list in SHA256SUMS. */
const BUILDERS: Readonly<Record<string, (output: string) => Promise<readonly string[]>>> = {
  async package(output) {
    await writeTar(join(output, FILE_NAMES.package), inFolder('package', await packageFiles(VERSION)))
    return [FILE_NAMES.package]
  },
  async archive(output) {
    const files = [...(await applicationFiles(VERSION)), ...standaloneFiles(), ...archiveExtras()]
    await writeTar(join(output, FILE_NAMES.archive), withParentFolders(inFolder(`skep-${VERSION}`, files)))
    return [FILE_NAMES.archive]
  },
  async image(output) {
    await buildImage({ output: join(output, FILE_NAMES.image), name: `localhost/skep:${VERSION}` })
    return [FILE_NAMES.image]
  },
  async charts(output) {
    for (const [chart, name] of Object.entries(FILE_NAMES.charts))
      await writeTar(join(output, name), fileEntriesAt(join(ROOT, 'charts'), chart))
    return Object.values(FILE_NAMES.charts)
  },
  async folder(output) {
    writeFolder(output, inFolder('skep', [...(await applicationFiles(VERSION)), ...standaloneFiles()]))
    return []
  },
}

/** Builds the named artifacts and SHA256SUMS in `output`. Returns the names of the files. */
export async function buildRelease(
  output: string,
  artifacts: readonly string[] = ['package', 'archive', 'image', 'charts'],
): Promise<string[]> {
  if (process.platform !== 'linux') throw new Error('a release can be built only on Linux')
  mkdirSync(output, { recursive: true })
  // A failed build must not leave the checksums of an earlier one.
  rmSync(join(output, 'SHA256SUMS'), { force: true })
  const names = (await Promise.all(artifacts.map((name) => BUILDERS[name]!(output)))).flat()
  const checksumOf = (name: string): string =>
    createHash('sha256')
      .update(readFileSync(join(output, name)))
      .digest('hex')
  writeFileSync(join(output, 'SHA256SUMS'), names.map((name) => `${checksumOf(name)}  ${name}\n`).join(''))
  return [...names, 'SHA256SUMS']
}

async function main(): Promise<number> {
  try {
    const { values, positionals } = parseArgs({
      options: { output: { type: 'string', default: 'dist' }, help: { type: 'boolean', short: 'h' } },
      allowPositionals: true,
    })
    const unknown = positionals.find((name) => !Object.hasOwn(BUILDERS, name))
    if (unknown !== undefined) console.error(`release: unknown artifact "${unknown}"\n${HELP}`)
    else if (values.help) console.log(HELP)
    else
      for (const name of await buildRelease(
        values.output,
        positionals.length > 0 ? [...new Set(positionals)] : undefined,
      )) {
        const path = join(values.output, name)
        console.log(`${(statSync(path).size / 1e6).toFixed(1).padStart(6)} MB  ${path}`)
      }
    return unknown === undefined ? 0 : 64
  } catch (error) {
    console.error(`release: ${(error as Error).message}`)
    return 1
  }
}

if (import.meta.main) process.exitCode = await main()
