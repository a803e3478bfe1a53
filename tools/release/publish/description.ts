// What a release says about itself: its notes, its provenance, and whether it is the latest.

import { type Destination, FILE_NAMES, requireVariable } from '../names.ts'
import { finalVersionOf, isPrerelease, NODE_ENGINES } from '../version.ts'

const WORKFLOW_PATH = '.github/workflows/release.yml'
const OIDC_ISSUER = 'https://token.actions.githubusercontent.com'

/** Returns true if `version` is not a prerelease, and no `X.Y.Z` among `tags` is higher. */
export function isLatest(version: string, tags: readonly string[]): boolean {
  if (isPrerelease(version)) return false
  return tags
    .filter((tag) => /^\d+\.\d+\.\d+$/.test(tag))
    .every((tag) => tag.localeCompare(version, 'en', { numeric: true }) <= 0)
}

/**
 * Returns the notes in Markdown: how to install, verify and mirror the release, and its section of the
 * changelog. A release candidate has the section of its final version. Throws if that section is missing.
 */
export function releaseNotes(version: string, changelog: string, destination: Destination): string {
  const { sourceUrl, image, charts, packageName } = destination
  const final = finalVersionOf(version)
  const section = changelog.split(/^## /m).find((one) => one.startsWith(`${final} - `))
  if (section === undefined)
    throw new Error(`CHANGELOG.md has no section "## ${final} - YYYY-MM-DD"; rename "## Unreleased"`)
  const changes = section
    .replace(/.*\n+/, '')
    // A release's page does not resolve relative links, and it shows every line break.
    .replace(/\]\((?!\w+:|#)/g, `](${sourceUrl}/blob/v${version}/`)
    .replace(/(?<=\S)\n *(?![\s|#]|- |\d+\. |$)/g, ' ')
  const identity = `${sourceUrl}/${WORKFLOW_PATH}@refs/tags/v${version}`
  return `### Install

Choose one. \`npx\` needs Node.js \`${NODE_ENGINES}\`.

\`\`\`sh
npx ${packageName}@${version} start
docker run -d --name skep --network host -v skep-data:/data ${image}:${version} tracker
helm install skep oci://${charts}/skep --version ${version} -n skep --create-namespace
\`\`\`

${changes.trim()}

### Verify

These commands need cosign 2.6 or later, and crane. The last three read the files that you have downloaded from this page.

\`\`\`bash
signer=(--certificate-oidc-issuer ${OIDC_ISSUER} --certificate-identity ${identity})
cosign verify "\${signer[@]}" ${image}:${version}
cosign verify "\${signer[@]}" ${charts}/skep:${version}
cosign verify-attestation "\${signer[@]}" --type slsaprovenance1 ${image}:${version}
cosign verify-attestation "\${signer[@]}" --type spdxjson "$(crane digest --full-ref --platform linux/amd64 ${image}:${version})"
cosign verify-blob "\${signer[@]}" --bundle ${FILE_NAMES.signature} ${FILE_NAMES.checksums}
cosign verify-blob-attestation "\${signer[@]}" --type slsaprovenance1 --bundle ${FILE_NAMES.provenance} ${FILE_NAMES.checksums}
sha256sum --check --ignore-missing ${FILE_NAMES.checksums}
\`\`\`

### Mirror

Signatures have their own tags, so a copy of one tag loses them. Copy all tags of the image, and of each chart that you use:

\`\`\`sh
crane copy --all-tags ${image} MIRROR
crane copy --all-tags ${charts}/skep MIRROR/charts/skep
\`\`\`

Then install the chart with \`--set image.repository=MIRROR\`. \`skopeo sync --all\` also copies the signatures. \`oras cp -r\` copies only those that cosign 3 finds.
`
}

/** Returns the predicate of SLSA Provenance 1.0 for the workflow run that `env` describes. */
export function provenancePredicate({ sourceUrl }: Destination, env: NodeJS.ProcessEnv): object {
  const github = (name: string): string => requireVariable(`GITHUB_${name}`, env)
  const ref = github('REF')
  return {
    buildDefinition: {
      buildType: 'https://actions.github.io/buildtypes/workflow/v1',
      externalParameters: { workflow: { repository: sourceUrl, path: WORKFLOW_PATH, ref } },
      resolvedDependencies: [{ uri: `git+${sourceUrl}@${ref}`, digest: { gitCommit: github('SHA') } }],
    },
    runDetails: {
      builder: { id: `${sourceUrl}/${WORKFLOW_PATH}@${ref}` },
      metadata: {
        invocationId: `${sourceUrl}/actions/runs/${github('RUN_ID')}/attempts/${github('RUN_ATTEMPT')}`,
      },
    },
  }
}
