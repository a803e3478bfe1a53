// Publishes a release. .github/workflows/release.yml runs this script, and `npm run e2e -- publish` rehearses
// it. It imports no npm package, so the job that holds the credentials installs none.

import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ARCHITECTURES, type Destination, FILE_NAMES, readDestination, requireVariable } from '../names.ts'
import { run } from '../programs.ts'
import { isPrerelease, ROOT, VERSION } from '../version.ts'
import { isLatest, provenancePredicate, releaseNotes } from './description.ts'
import { chartParts, imagePart, listTags, packagePart, viewPackage } from './registries.ts'

const HELP = `Usage: node tools/release/publish/main.ts check | upload FOLDER

  check          Check that the tag, package.json, the changelog and the variables agree.
  upload FOLDER  Also publish what \`npm run release -- --publishable\` has built. It can be repeated
                 after a failure, and it never replaces a published version.

It needs the environment that .github/workflows/release.yml gives it.`

const TAG = `v${VERSION}`

type GitHubRelease = { body: string; assets: { name: string; state: string }[] }

/** Returns the release notes. Throws unless this tree is the release that the pushed tag names. */
function checkTree(destination: Destination): string {
  const ref = requireVariable('GITHUB_REF')
  if (ref !== `refs/tags/${TAG}`)
    throw new Error(
      `cannot release ${ref}: package.json has version ${VERSION}; run npm version, and tag that commit`,
    )
  return releaseNotes(VERSION, readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8'), destination)
}

/** Throws unless the files are intact and were built for this destination. */
async function checkFiles({ packageName }: Destination): Promise<void> {
  await run(['sha256sum', '--check', '--quiet', FILE_NAMES.checksums])
  const { name } = JSON.parse(await run(['tar', '-xOf', FILE_NAMES.package, 'package/package.json']))
  if (name !== packageName)
    throw new Error(
      `the package was built as ${name}, but NPM_PACKAGE is ${packageName}; restore the variable`,
    )
}

/** Logs crane, cosign and Helm in to the OCI registry. The credentials are stored in `folder`. */
async function logIn(folder: string): Promise<void> {
  Object.assign(process.env, { DOCKER_CONFIG: folder, HELM_REGISTRY_CONFIG: join(folder, 'config.json') })
  const account = [requireVariable('OCI_REGISTRY'), '--username', requireVariable('GITHUB_ACTOR')]
  await run(['crane', 'auth', 'login', ...account, '--password-stdin'], {
    input: requireVariable('GH_TOKEN'),
  })
}

/** Signs the checksums, and with them every file. */
async function signFiles(provenance: string): Promise<void> {
  await run(['cosign', 'sign-blob', '--yes', '--bundle', FILE_NAMES.signature, FILE_NAMES.checksums])
  const flags = ['--type=slsaprovenance1', '--predicate', provenance, '--bundle', FILE_NAMES.provenance]
  await run(['cosign', 'attest-blob', '--yes', ...flags, FILE_NAMES.checksums])
}

/** Attaches all files but the images to a GitHub release. It stays a draft until it has them all. */
async function publishFiles({ sourceUrl }: Destination, notes: string, latest: boolean): Promise<void> {
  const release = (verb: string, ...args: string[]) => [
    'gh',
    'release',
    verb,
    TAG,
    `--repo=${sourceUrl}`,
    ...args,
  ]
  const found = await run(release('view', '--json=body,assets'), { notFound: /release not found/ })
  if (found === '')
    await run(release('create', '--draft', '--verify-tag', `--title=Skep ${VERSION}`, '--notes='))
  const { body = '', assets = [] } = JSON.parse(found || '{}') as Partial<GitHubRelease>
  const attached = assets.filter(({ state }) => state === 'uploaded').map(({ name }) => name)
  const omitted = [...ARCHITECTURES.map(FILE_NAMES.image), ...attached]
  const listed = readFileSync(FILE_NAMES.checksums, 'utf8').match(/\S+$/gm)!
  const all = [...listed, FILE_NAMES.checksums, FILE_NAMES.signature, FILE_NAMES.provenance]
  const missing = all.filter((name) => !omitted.includes(name))
  // --clobber replaces what an interrupted upload has left.
  if (missing.length > 0) await run(release('upload', '--clobber', ...missing))
  // The owner may have created the release in the browser, with a text of their own.
  const input = body.includes(FILE_NAMES.signature) ? body : `${body}\n\n${notes}`.trim()
  const flags = ['--draft=false', `--prerelease=${isPrerelease(VERSION)}`, `--latest=${latest}`]
  await run(release('edit', ...flags, '--notes-file=-'), { input })
}

/** Publishes the files in the current directory. */
async function upload(destination: Destination, notes: string): Promise<void> {
  const { image, charts, packageName } = destination
  await checkFiles(destination)
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'skep-publish-'))
  await logIn(temporary.path)
  const latest = isLatest(VERSION, await listTags(image))
  const distTag = latest ? 'latest' : isPrerelease(VERSION) ? 'next' : 'previous'
  // The charts need the image. npm is last, because a version there cannot be deleted and used again.
  const parts = [
    await imagePart(image),
    ...(await chartParts(charts)),
    await packagePart(packageName, distTag),
  ]
  for (const { name, builtDigest, publishedDigest } of parts)
    if (publishedDigest !== undefined && publishedDigest !== builtDigest)
      throw new Error(
        `${name} is already published with other content. Nothing was changed; see docs/development/releasing.md`,
      )

  const provenance = join(temporary.path, 'provenance.json')
  writeFileSync(provenance, JSON.stringify(provenancePredicate(destination, process.env)))
  await signFiles(provenance)
  for (const part of parts) {
    if (part.publishedDigest === undefined) await part.upload()
    await part.sign?.(provenance)
    console.log(`${part.publishedDigest === undefined ? 'published' : 'already published'}: ${part.name}`)
  }
  if (latest) await run(['crane', 'tag', `${image}:${VERSION}`, 'latest'])
  await publishFiles(destination, notes, latest)
  console.log(`published: ${destination.sourceUrl}/releases/tag/${TAG}`)
}

async function main([verb, ...args]: readonly string[]): Promise<number> {
  if (!((verb === 'check' && args.length === 0) || (verb === 'upload' && args.length === 1))) {
    console.log(HELP)
    return verb === '--help' ? 0 : 64
  }
  const destination = readDestination()
  const notes = checkTree(destination)
  // npm can refuse even an unused name, and says so only at the first upload.
  if ((await viewPackage(destination.packageName, 'name')) === undefined)
    throw new Error(
      `npm has no package ${destination.packageName}; reserve it as docs/development/releasing.md describes`,
    )
  if (verb === 'check') console.log(notes)
  else {
    process.chdir(args[0]!)
    await upload(destination, notes)
  }
  return 0
}

process.exitCode = await main(process.argv.slice(2)).catch((error: Error) => {
  console.error(`publish: ${error.message}`)
  return 1
})
