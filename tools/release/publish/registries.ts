// The parts of a release that go to registries: the image, the charts and the npm package.

import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { ARCHITECTURES, type Architecture, FILE_NAMES, OCI_ARCHITECTURES } from '../names.ts'
import { run } from '../programs.ts'
import { VERSION } from '../version.ts'

/** One versioned item in a registry. Its files are in the current directory. */
export type Part = {
  readonly name: string
  /** Identifies the content that was built. */
  readonly builtDigest: string
  /** Identifies the content that the registry has under this version, if any. */
  readonly publishedDigest: string | undefined
  upload(): Promise<unknown>
  /** Signs what was uploaded, and attaches the provenance predicate in the given file. */
  sign?(provenance: string): Promise<void>
}

type Manifest = { config: { digest: string }; layers: { digest: string }[] }

/** GitHub's registry can also report a repository that does not exist yet as DENIED. */
const OCI_NOT_FOUND = /MANIFEST_UNKNOWN|NAME_UNKNOWN|DENIED/

/**
 * The flags of cosign for each format in which an item is signed. The default is a Sigstore bundle, which
 * cosign 2.6 does not find in a registry without the referrers API. cosign refuses to write the older format
 * with its default signing configuration. The rehearsal cannot show that, because it never uses one.
 */
const SIGNATURE_FORMATS = [[], ['--new-bundle-format=false', '--use-signing-config=false']]

const NPM_POLL_INTERVAL_MS = 30_000

/** Returns the tags of a repository, or none if it does not exist. */
export async function listTags(repository: string): Promise<string[]> {
  return (await run(['crane', 'ls', repository], { notFound: OCI_NOT_FOUND })).split('\n').filter(Boolean)
}

/** Returns the arguments with which crane selects one image of an index. */
function imageIn(index: string, arch: Architecture): string[] {
  return [index, `--platform=linux/${OCI_ARCHITECTURES[arch]}`]
}

/** Returns undefined if the tag is unused. */
async function readManifest(target: readonly string[]): Promise<Manifest | undefined> {
  const text = await run(['crane', 'manifest', ...target], { notFound: OCI_NOT_FOUND })
  return text === '' ? undefined : JSON.parse(text)
}

/** Returns the digest of the configuration in a `docker save` archive. It covers the layers too. */
async function readImageId(file: string): Promise<string> {
  const [{ Config }] = JSON.parse(await run(['tar', '-xOf', file, 'manifest.json']))
  return `sha256:${/[0-9a-f]{64}/.exec(Config)![0]}`
}

async function signAndAttest(target: readonly string[], type: string, predicate: string): Promise<void> {
  const pinned = await run(['crane', 'digest', '--full-ref', ...target])
  for (const format of SIGNATURE_FORMATS) {
    await run(['cosign', 'sign', '--yes', ...format, pinned])
    await run(['cosign', 'attest', '--yes', ...format, '--type', type, '--predicate', predicate, pinned])
  }
}

/** The index of the images. It gets the provenance, and each image gets its own SBOM. */
export async function imagePart(repository: string): Promise<Part> {
  const name = `${repository}:${VERSION}`
  const files = ARCHITECTURES.map(FILE_NAMES.image)
  const published = await Array.fromAsync(ARCHITECTURES, (arch) => readManifest(imageIn(name, arch)))
  return {
    name,
    builtDigest: (await Array.fromAsync(files, readImageId)).join(),
    publishedDigest: published[0] && published.map((manifest) => manifest?.config.digest).join(),
    async upload() {
      // Only the complete index gets a tag.
      const manifests = await Array.fromAsync(files, async (file) => {
        const reference = `${repository}@${await run(['crane', 'digest', '--tarball', file])}`
        await run(['crane', 'push', file, reference])
        return `--manifest=${reference}`
      })
      await run(['crane', 'index', 'append', '--docker-empty-base', ...manifests, '--tag', name])
    },
    async sign(provenance) {
      await signAndAttest([name], 'slsaprovenance1', provenance)
      for (const arch of ARCHITECTURES)
        await signAndAttest(imageIn(name, arch), 'spdxjson', FILE_NAMES.sbom(FILE_NAMES.image(arch)))
    },
  }
}

export function chartParts(parent: string): Promise<Part[]> {
  return Array.fromAsync(Object.entries(FILE_NAMES.charts), async ([chart, file]): Promise<Part> => {
    const name = `${parent}/${chart}:${VERSION}`
    return {
      name,
      builtDigest: `sha256:${hash('sha256', readFileSync(file))}`,
      publishedDigest: (await readManifest([name]))?.layers[0]?.digest,
      upload: () => run(['helm', 'push', file, `oci://${parent}`]),
      sign: (provenance) => signAndAttest([name], 'slsaprovenance1', provenance),
    }
  })
}

/** Returns a field of a package's manifest, or undefined if npm does not offer the package or version. */
export async function viewPackage(spec: string, field: string): Promise<string | undefined> {
  return (await run(['npm', 'view', '--prefer-online', spec, field], { notFound: /E404/ })) || undefined
}

/** The npm package. npm itself logs in with the workflow's identity, and signs it. */
export async function packagePart(packageName: string, distTag: string): Promise<Part> {
  const name = `${packageName}@${VERSION}`
  return {
    name,
    builtDigest: `sha512-${hash('sha512', readFileSync(FILE_NAMES.package), 'base64')}`,
    publishedDigest: await viewPackage(name, 'dist.integrity'),
    async upload() {
      // Only the verbose log says why trusted publishing has failed.
      const flags = ['--access=public', `--tag=${distTag}`, '--loglevel=verbose']
      await run(['npm', 'publish', `./${FILE_NAMES.package}`, ...flags])
      // npm hides a new version while it scans it. The job's timeout limits this wait.
      while ((await viewPackage(name, 'version')) === undefined) await sleep(NPM_POLL_INTERVAL_MS)
    },
  }
}
