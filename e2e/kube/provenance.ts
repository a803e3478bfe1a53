// Builds an in-toto statement with SLSA provenance (https://slsa.dev/spec/v1.1/provenance) for the image. It
// lists the commit, Node.js and each package with its digest. The statement is unsigned. To sign it, run
// `cosign attest --type slsaprovenance1 --predicate`.

import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { type Sbom, sha256 } from './bill.ts'
import { FILES, ROOT, workspaces } from './image-paths.ts'

/** This URI and `BUILD_TYPE` are identifiers only, and are not meant to be fetched. */
export const LOCAL_BUILDER = 'https://skep.dev/builders/local'
const BUILD_TYPE = 'https://skep.dev/builds/image/v1'

export type Source = {
  /** Commit hash (40 hex digits), or '' outside a Git checkout. */
  readonly commit: string
  /** URL of the remote without credentials, or '' if the remote is local or missing. */
  readonly url: string
  /** Files of the image that differ from the commit. */
  readonly changed: readonly string[]
}

export function source(): Source {
  const git = (...args: string[]): string => {
    try {
      const stdio: ['ignore', 'pipe', 'ignore'] = ['ignore', 'pipe', 'ignore']
      return execFileSync('git', args, { cwd: ROOT, encoding: 'utf8', stdio, maxBuffer: 1 << 24 }).trimEnd()
    } catch {
      return ''
    }
  }
  const paths = [...FILES, 'package-lock.json', ...workspaces()]
  const status = git('status', '--porcelain', '--', ...paths)
  return {
    commit: git('rev-parse', 'HEAD'),
    url: publicUrl(git('remote', 'get-url', 'origin')),
    changed: status === '' ? [] : status.split('\n').map((line) => line.slice(3)),
  }
}

/** Returns a Git remote's URL without credentials, or '' for a local path. */
export function publicUrl(remote: string): string {
  const ssh = /^(?:ssh:\/\/)?(?:[^@/]+@)([^:/]+)[:/](.+)$/.exec(remote)
  if (ssh !== null && !/^https?:/.test(remote)) return `git+ssh://${ssh[1]}/${ssh[2]}`
  if (!/^https?:\/\//.test(remote)) return ''
  const url = new URL(remote)
  return `git+${url.protocol}//${url.host}${url.pathname}`
}

export type ProvenanceInput = {
  readonly output: string
  readonly name: string
  /** The image ID (SHA-256). */
  readonly id: string
  readonly builder: string
  readonly bill: Sbom
  readonly source: Source
}

export function provenance({ output, name, id, builder, bill, source: from }: ProvenanceInput): object {
  const inputs = bill.components.flatMap(({ name: what, purl, hashes = [] }) =>
    hashes.map(({ alg, content }) => ({
      ...(purl === undefined ? { name: what } : { uri: purl }),
      digest: { [alg === 'SHA-256' ? 'sha256' : 'sha512']: content },
    })),
  )
  const lock = {
    name: 'package-lock.json',
    digest: { sha256: sha256(readFileSync(join(ROOT, 'package-lock.json'))) },
  }
  const commit = {
    ...(from.url === '' ? { name: 'source' } : { uri: from.url }),
    digest: { gitCommit: from.commit },
  }
  return {
    _type: 'https://in-toto.io/Statement/v1',
    subject: [
      { name: basename(output), digest: { sha256: sha256(readFileSync(output)) } },
      // The image ID, as shown by docker image inspect --format '{{.Id}}'.
      { name, digest: { sha256: id } },
    ],
    predicateType: 'https://slsa.dev/provenance/v1',
    predicate: {
      buildDefinition: {
        buildType: BUILD_TYPE,
        externalParameters: { name, version: bill.metadata.component.version },
        internalParameters: { platform: `linux/${process.arch}`, changedFiles: from.changed },
        resolvedDependencies: [...(from.commit === '' ? [] : [commit]), lock, ...inputs],
      },
      runDetails: {
        builder: { id: builder },
        byproducts: [
          {
            name: `${basename(output)}.cdx.json`,
            digest: { sha256: sha256(`${JSON.stringify(bill, null, 2)}\n`) },
          },
        ],
      },
    },
  }
}
