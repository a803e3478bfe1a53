// Checks the rules for source files that Biome and knip cannot express (see docs/development/style.md). Biome
// matches imports as they are written, so rules about the targets of relative imports are here.

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path/posix'
import { test } from 'node:test'
import { importsOf, projectFiles, ROOT, transitiveImportsOf } from './project-files.ts'

const PURE_MODULE_PATTERN =
  /^(lib\/wire|tracker\/(swarm|announce\/ratelimit)|agent\/(torrent|network\/utp|session\/plan)|operator\/(api|plan|resources)|pwa\/model)\//

/** The top-level folders and files from top to bottom. Their tests follow this order too. */
const TOP_LEVEL_LAYERS = [
  'docs',
  'testing',
  'tools',
  'examples',
  'index.ts',
  'skep.ts',
  'pwa',
  'cli',
  'load',
  'operator',
  'agent',
  'tracker',
  'lib',
  'package.json',
]

/** The folders of each program from top to bottom, as its README describes them. */
const LAYERS = {
  tracker: [
    'library.ts',
    'commands',
    'multicast',
    'main-thread',
    'admin',
    'replica-thread',
    'frontend',
    'shard',
    'announce',
    'consensus',
    'config',
    'threads',
    'swarm',
  ],
  agent: [
    'commands',
    'library',
    'startup',
    'api',
    'handlers',
    'datasets',
    'origin',
    'create',
    'session',
    'engine',
    'discovery',
    'peer',
    'network',
    'storage',
    'torrent',
  ],
}

const sourceFiles = projectFiles(['**/*.{ts,tsx}', 'docs/.vitepress/**/*.ts'])
  .filter((path) => !path.includes('/gen/'))
  .map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }))

/** The imports between our own files, including type imports. */
const allImportEdges = sourceFiles
  .flatMap(({ path: from }) => importsOf(from).map(({ target: to }) => ({ from, to })))
  .filter(({ to }) => existsSync(join(ROOT, to)))
/** Tests and their fixtures follow only the order of the top-level folders. */
const importEdges = allImportEdges.filter(
  ({ from }) => !/\.(test|kube|spec)\.tsx?$|\/(fixtures|test)\//.test(from),
)

function workspaceOf(path: string): string {
  return /^(lib\/)?[^/]+/.exec(path)![0]
}

function isProduct(path: string): boolean {
  return !/\.test\.ts$|(^|\/)(fixtures|harness|testing|test|tools|sim|e2e|bench)\//.test(path)
}

const FORBIDDEN_IMPORT_RULES: Record<string, (edge: (typeof importEdges)[number]) => boolean> = {
  'the libraries import no other workspace, except that lib/runtime imports lib/wire': ({ from, to }) =>
    /^lib\/(?!testing\/)\w+\/(?!sim\/)/.test(from) &&
    workspaceOf(to) !== workspaceOf(from) &&
    !(from.startsWith('lib/runtime/') && to.startsWith('lib/wire/')),
  'the programs do not import each other': ({ from, to }) =>
    /^(agent|load|operator|pwa|tracker)\//.test(from) &&
    /^(agent|load|operator|tracker)\//.test(to) &&
    workspaceOf(to) !== workspaceOf(from) &&
    !/^(load\/bench|load\/k6\/runner|\w+\/(e2e|harness))\//.test(from),
  'product code imports no test code': ({ from, to }) =>
    isProduct(from) && /\.test\.ts$|\/(e2e|fixtures|harness|test)\//.test(to),
  'only the entry points import cli/': ({ from, to }) =>
    /^cli\/(?!harness\/)/.test(to) && !from.startsWith('cli/') && from !== 'skep.ts',
  'pure code imports only pure code': ({ from, to }) =>
    PURE_MODULE_PATTERN.test(from) && !PURE_MODULE_PATTERN.test(to),
  'replication does not import the swarm table': ({ from, to }) =>
    from.startsWith('tracker/consensus/') && to.startsWith('tracker/swarm/'),
  'front ends do not import replication': ({ from, to }) =>
    from.startsWith('tracker/frontend/') && to.startsWith('tracker/consensus/'),
}

for (const [rule, isForbidden] of Object.entries(FORBIDDEN_IMPORT_RULES))
  test(rule, () => {
    assert.deepEqual(importEdges.filter(isForbidden), [])
  })

/** The release's jobs run these scripts without `npm ci`. */
const filesWithoutPackages = [
  'tools/release/version.ts',
  'tools/release/publish/main.ts',
  'testing/e2e/release/smoke-all.ts',
].flatMap((script) =>
  [...transitiveImportsOf(script, ['static', 'dynamic'])].filter((path) => path.endsWith('.ts')),
)

test('the scripts that run without npm ci import no package', () => {
  const packageImports = filesWithoutPackages.flatMap((path) =>
    importsOf(path)
      .filter(({ isRelative, kind, target }) => !isRelative && kind !== 'type' && !target.startsWith('node:'))
      .map(({ target }) => `${path} imports ${target}`),
  )
  assert.deepEqual(packageImports, [])
})

test('other folders import lib/ by package name', () => {
  // skep.ts starts the bundle cache, before any package is resolved.
  const relativeImports = sourceFiles
    .filter(({ path }) => path !== 'skep.ts' && !filesWithoutPackages.includes(path))
    .flatMap(({ path }) =>
      importsOf(path)
        .filter(({ target }) => target.startsWith('lib/') && workspaceOf(target) !== workspaceOf(path))
        .filter(({ isRelative }) => isRelative)
        .map(({ target }) => `${path} imports ${target}`),
    )
  assert.deepEqual(relativeImports, [])
})

test('imports point down the top-level folders, even in tests', () => {
  const layerOf = (path: string): number => TOP_LEVEL_LAYERS.indexOf(path.split('/')[0]!)
  assert.deepEqual(
    allImportEdges.filter(({ from, to }) => layerOf(from) === -1 || layerOf(to) < layerOf(from)),
    [],
  )
})

for (const [program, layers] of Object.entries(LAYERS))
  test(`imports point down the layers of ${program}/`, () => {
    const layerOf = (path: string): number => layers.indexOf(path.split('/')[1]!)
    const inside = importEdges.filter(
      ({ from, to }) => workspaceOf(from) === program && workspaceOf(to) === program && isProduct(from),
    )
    assert.deepEqual(
      inside.filter(({ from, to }) => layerOf(from) === -1 || layerOf(to) < layerOf(from)),
      [],
    )
  })

test('only lib/native uses Koffi and the private state of sockets', () => {
  const usesThem = /['"]koff[i]['"/]|\b_handl[e]\b|state symbo[l]/
  const manifests = projectFiles('**/package.json').map((path) => ({
    path,
    text: readFileSync(join(ROOT, path), 'utf8'),
  }))
  assert.deepEqual(
    [...sourceFiles, ...manifests].filter(({ text }) => usesThem.test(text)).map(({ path }) => path),
    [
      'lib/native/koffi.ts',
      'lib/native/node-sockets.test.ts',
      'lib/native/node-sockets.ts',
      // The list of packages that stay outside the bundle.
      'tools/bundle.ts',
      'lib/native/package.json',
      // `allowScripts`, and the dependencies of an installation.
      'package.json',
    ],
  )
})

test('programs write to the terminal only through the modules that escape text', () => {
  const filesWith = (pattern: RegExp): string[] =>
    sourceFiles
      .filter(({ path }) => /^(agent|cli|lib|load\/(generator|k6\/bridge)|operator|tracker)\//.test(path))
      .filter(
        ({ path, text }) => isProduct(path) && pattern.test(text.replaceAll(/^\s*(\/?\*|\/\/).*/gm, '')),
      )
      .map(({ path }) => path)
      .sort()
  const bypasses = [
    /\bprocess\.std(out|err)\b(?!\.(isTTY|columns|hasColors)\b|, 'drain')/,
    /\bstd(out|err)\b.*= process\b(?!\.)|\bprocess\[|'node:(process|console|tty)'/,
    /\bconsole\.\w+\(|\bwrite\w*\([12],|\/dev\/(std(out|err)|tty)|'inherit'|\.writeUnescaped\(/,
  ]
  assert.deepEqual(filesWith(new RegExp(bypasses.map(({ source }) => source).join('|'))), [
    'lib/runtime/log.ts',
    'lib/runtime/output.ts',
    // It flushes the streams, and handles their errors.
    'lib/runtime/process-setup.ts',
    'lib/runtime/terminal/live-screen.ts',
    'lib/runtime/terminal/streams.ts',
  ])
  // `skep agent export TORRENT -` and `skep download -o -` write a file.
  assert.deepEqual(filesWith(/\bwriteFileToStdout\(/), [
    'agent/commands/add.ts',
    'agent/commands/download.ts',
    'lib/runtime/terminal/streams.ts',
  ])
})

test('only platform.ts detects Windows', () => {
  assert.deepEqual(
    sourceFiles
      .filter(({ path, text }) => isProduct(path) && text.includes("'win32'"))
      .map(({ path }) => path),
    ['lib/runtime/platform.ts'],
  )
})

/** Fails if the imports form a cycle between the groups of files that `groupOf` names. */
function assertNoCycle(edges: typeof importEdges, groupOf: (path: string) => string): void {
  const byGroup = Map.groupBy(
    edges.filter(({ from, to }) => groupOf(from) !== groupOf(to)),
    ({ from }) => groupOf(from),
  )
  const done = new Set<string>()
  const visit = (group: string, trail: typeof importEdges): void => {
    const start = trail.findIndex(({ from }) => groupOf(from) === group)
    if (start >= 0)
      assert.fail(
        ['cycle:', ...trail.slice(start).map(({ from, to }) => `${from} imports ${to}`)].join('\n  '),
      )
    if (done.has(group)) return
    for (const edge of byGroup.get(group) ?? []) visit(groupOf(edge.to), [...trail, edge])
    done.add(group)
  }
  for (const group of byGroup.keys()) visit(group, [])
}

test('there are no import cycles between folders', () => {
  assert.ok(importEdges.length > 1000, `only ${importEdges.length} imports were found`)
  assertNoCycle(importEdges, dirname)
})

test('there are no import cycles between files, even of types', () => {
  assertNoCycle(allImportEdges, (path) => path)
})

for (const [rule, violation] of [
  ['every file starts with a comment', /^(?!(#!.*\n)?\/[/*])/],
  ['comment lines fit in 110 columns', /^(?=.{111}) *(\/\/|\/\*\*|\*) ?\S/m],
  ['there are no leftover work markers', /\b(TOD[O]|FIXM[E]|XX[X]|HAC[K])\b/],
] as const)
  test(rule, () => {
    assert.deepEqual(
      sourceFiles.filter(({ text }) => violation.test(text)).map(({ path }) => path),
      [],
    )
  })

// A suite exits as soon as the tests declared so far have ended.
test('no suite has a top-level await after its first test', () => {
  const lateAwait = /^(const \w+ = | {2})?(test|describe|setupTest)\([\s\S]*^(const .*)?await /m
  const suites = sourceFiles.filter(({ path }) => /^(?!pwa)\w+\/e2e\/.*main\.ts$/.test(path))
  assert.deepEqual(
    suites
      .filter(({ text }) => lateAwait.test(text.slice(text.indexOf('await enterSuite'))))
      .map(({ path }) => path),
    [],
  )
})

/** The files that must read the text of an error, each with its sender, which gives no code. */
const READERS_OF_ERROR_TEXT = {
  'agent/discovery/trackers/udp-requests.ts': 'a UDP tracker (BEP 15)',
  'agent/network/socks.ts': 'the package socks',
  'examples/site/main.ts': 'a replica',
  'load/k6/scripts/tracker.ts': 'k6',
  'operator/kube/api.ts': 'the Kubernetes API',
  'tracker/admin/client/leader.ts': 'a replica',
  'tracker/commands/ctl/subcommand.ts': 'a replica',
  'tracker/commands/swarms/api-client.ts': 'ConnectRPC',
  'tracker/consensus/log/leveldb.ts': 'LevelDB',
  'tracker/consensus/log/log.ts': 'LevelDB',
}

test('no code classifies an error by its text', () => {
  const readsText =
    /\b(message|rawMessage|problem|reason)\b[?!)]*\.(includes|startsWith|endsWith|match)\(|\/i?\.(test|exec)\([\w.?!(]*\b(message|rawMessage|problem|reason(?=\)))\b/
  assert.deepEqual(
    sourceFiles
      .filter(({ path, text }) => isProduct(path) && readsText.test(text))
      .map(({ path }) => path)
      .sort(),
    Object.keys(READERS_OF_ERROR_TEXT),
  )
})
