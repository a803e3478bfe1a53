// Tests the notes of a release, and which version is the latest.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { chartFiles } from '../charts.ts'
import { FILE_NAMES, readDestination } from '../names.ts'
import { isLatest, releaseNotes } from './description.ts'

const ENV = {
  GITHUB_SERVER_URL: 'https://git.example',
  GITHUB_REPOSITORY: 'Owner/Skep',
  OCI_REGISTRY: 'oci.example',
  NPM_PACKAGE: '@owner/skep',
}
const CHANGELOG = `# Changelog

## 1.2.30 - 2030-02-01

- Newer.

## 1.2.3 - 2030-01-01

### Fixed

- A [page](docs/a.md#b) and
  a [site](https://site.example).
- Another.

## 1.2.2 - 2029-01-01
`

test('a fix of an older version does not become the latest', () => {
  assert.equal(isLatest('0.9.1', ['0.9.0', '0.10.0']), false)
  assert.equal(isLatest('0.10.0', ['0.9.1', '0.10.0', 'latest', 'sha256-ab', '1.0.0-rc.1']), true)
})

test('a release candidate never becomes the latest, and its final version does', () => {
  for (const tags of [[], ['0.8.0'], ['0.9.0']]) assert.equal(isLatest('0.9.0-rc.1', tags), false)
  assert.equal(isLatest('0.9.0', ['0.8.0', '0.9.0-rc.1']), true)
})

test("the notes have only the version's section, with absolute links and unwrapped lines", () => {
  const notes = releaseNotes('1.2.3', CHANGELOG, readDestination(ENV))
  assert.equal(
    /```\n\n(.*)\n\n### Verify/s.exec(notes)![1],
    `### Fixed

- A [page](https://git.example/Owner/Skep/blob/v1.2.3/docs/a.md#b) and a [site](https://site.example).
- Another.`,
  )
  assert.throws(() => releaseNotes('1.2.4', CHANGELOG, readDestination(ENV)), /no section "## 1\.2\.4/)
})

test("a release candidate's notes are those of its final version, with its own version", () => {
  const notesOf = (version: string) => releaseNotes(version, CHANGELOG, readDestination(ENV))
  assert.equal(notesOf('1.2.3-rc.1'), notesOf('1.2.3').replaceAll('1.2.3', '1.2.3-rc.1'))
})

test('a package name that npm would refuse is an error', () => {
  for (const NPM_PACKAGE of ['Skep', 'owner/skep', 'skep '])
    assert.throws(() => readDestination({ ...ENV, NPM_PACKAGE }), /use a lowercase name/)
})

test("a published chart's README installs it by its address, without an image", () => {
  for (const chart of Object.keys(FILE_NAMES.charts)) {
    const readme = chartFiles(chart, readDestination(ENV)).find(({ path }) => path.endsWith('/README.md'))
    assert.ok(readme?.kind === 'bytes')
    const text = Buffer.from(readme.bytes).toString()
    assert.ok(text.includes(`helm install ${chart} oci://oci.example/owner/skep/charts/${chart} `))
    assert.doesNotMatch(text, /registry\.example/)
  }
})
