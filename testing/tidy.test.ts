// Enforces the project's structural rules: import boundaries, one wrapper per dependency, function and
// comment lengths, unused exports and documentation links. Rules that cannot be checked are in
// docs/development/style.md.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { test } from 'node:test'

const ROOT = resolve(import.meta.dirname, '..')
const files = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard'], {
  cwd: ROOT,
  encoding: 'utf8',
})
  .split('\n')
  .filter((f) => f !== '' && existsSync(join(ROOT, f)))
const code = files.filter((f) => /\.(ts|tsx|go|mjs|c|sh)$/.test(f) && !f.includes('/gen/'))
const typescript = code.filter((f) => /\.tsx?$/.test(f))
const read = (f: string): string => readFileSync(join(ROOT, f), 'utf8')
/**
 * Returns true for tests, simulators and development tools. They have looser import rules and need not be
 * pure.
 */
const isTest = (f: string): boolean =>
  /\.(test|case|kube)\.ts$/.test(f) ||
  f.includes('/sim/') ||
  f.startsWith('e2e/') ||
  f.startsWith('testing/harness/') ||
  f.startsWith('load/bench/') ||
  f.startsWith('tools/') ||
  f === 'wire/proto/generate.ts'

/** A longer file gets a warning but does not fail the tests. */
const LONG_FILE_LINES = 500

type Import = { file: string; line: number; spec: string; typeOnly: boolean }

function importsOf(file: string): Import[] {
  const found: Import[] = []
  const text = read(file)
  const pattern = /^\s*(?:import|export)\s+(type\s+)?(?:[\s\S]*?\sfrom\s+)?'([^']+)'|\bimport\('([^']+)'\)/gm
  for (const m of text.matchAll(pattern)) {
    const spec = m[2] ?? m[3]!
    const line = text.slice(0, m.index).split('\n').length
    found.push({ file, line, spec, typeOnly: m[1] !== undefined })
  }
  return found
}

/** Resolves an import to a path relative to the repository root, or to a package name. */
function target(i: Import): string {
  if (i.spec.startsWith('.')) return relative(ROOT, resolve(ROOT, dirname(i.file), i.spec))
  const own = /^@skep\/([a-z]+)(?:\/(.*))?$/.exec(i.spec)
  if (own !== null) return `${own[1]}/${own[2] ?? 'core.ts'}`
  return i.spec
}

/**
 * An import rule for the files under the prefix `in`. The longest matching prefix applies, and files under it
 * may always import each other. `may` lists the other prefixes that they may import, and `node: false`
 * forbids Node.js built-in modules. Test files may also import their whole workspace and testing/. `types` is
 * currently unused.
 */
type ImportRule = { in: string; may: readonly string[]; types?: readonly string[]; node?: boolean }
const RAFT = ['raft/']
const FRONT_END = ['budget', 'credentials', 'swarm', 'threads', 'native']
  .map((r) => `tracker/${r}/`)
  .concat('wire/')
const MEMBER = ['batches', 'leadership', 'log', 'transport'].map((module) => `tracker/replica/${module}/`)
const IMPORT_RULES: readonly ImportRule[] = [
  { in: 'wire/', may: [], node: false },
  { in: 'raft/', may: [] },
  { in: 'testing/', may: [] },
  { in: 'testing/harness/', may: ['testing/', 'wire/', 'cli/', 'agent/commands/'] },
  { in: 'cli/', may: [] },
  { in: 'tracker/swarm/', may: ['wire/'], node: false },
  { in: 'tracker/ratelimit/', may: ['tracker/swarm/', 'wire/'], node: false },
  { in: 'tracker/threads/', may: [] },
  { in: 'tracker/native/', may: [] },
  { in: 'tracker/frontend/auth/', may: ['tracker/swarm/', 'wire/'] },
  { in: 'tracker/admin/keys/', may: ['wire/', 'cli/', 'tracker/replica/transport/auth/psk.ts'] },
  {
    in: 'tracker/admin/access/',
    may: ['wire/', 'cli/', 'tracker/swarm/', 'tracker/config/', 'tracker/admin/control/'],
  },
  { in: 'tracker/replica/log/', may: RAFT },
  { in: 'tracker/replica/transport/', may: RAFT },
  { in: 'tracker/replica/batches/', may: RAFT },
  { in: 'tracker/replica/leadership/', may: [...RAFT, 'tracker/replica/transport/'] },
  { in: 'tracker/replica/', may: [...RAFT, ...MEMBER] },
  { in: 'tracker/replica/membership/', may: ['tracker/replica/', ...RAFT] },
  { in: 'tracker/replica/snapshot/', may: ['tracker/replica/', ...RAFT] },
  { in: 'tracker/frontend/udp/', may: FRONT_END },
  { in: 'tracker/frontend/http/', may: [...FRONT_END, 'cli/authority', 'cli/certificates', 'cli/securing'] },
  {
    in: 'tracker/frontend/listing/',
    may: ['tracker/frontend/http/', 'tracker/swarm/', 'tracker/threads/', 'wire/'],
  },
  { in: 'tracker/frontend/ws/', may: FRONT_END },
  {
    in: 'tracker/replica/thread/',
    may: ['replica', 'swarm', 'threads', 'native', 'keys']
      .map((r) => `tracker/${r}/`)
      .concat('raft/', 'cli/', 'wire/'),
  },
  {
    in: 'tracker/commands/ctl/',
    may: ['config', 'control', 'keys', 'access', 'replica', 'swarm']
      .map((r) => `tracker/${r}/`)
      .concat('cli/', 'wire/', 'raft/'),
  },
  {
    in: 'tracker/multicast/',
    may: ['config', 'ctl', 'keys', 'native', 'stats', 'udp']
      .map((r) => `tracker/${r}/`)
      .concat('cli/', 'wire/'),
  },
  {
    in: 'tracker/commands/swarms/',
    may: [
      'tracker/config/',
      'tracker/admin/keys/',
      'tracker/commands/ctl/common/client.ts',
      'tracker/commands/ctl/common/tls-options.ts',
      'tracker/commands/ctl/common/format.ts',
      'wire/',
      'cli/',
    ],
  },
  { in: 'tracker/config/', may: ['cli/'] },
  { in: 'tracker/', may: ['tracker/', 'wire/', 'raft/', 'cli/'] },
  { in: 'tracker/server/startup/', may: ['tracker/', 'wire/', 'raft/', 'cli/', 'pwa/files.ts'] },
  { in: 'load/', may: ['wire/', 'cli/'] },
  { in: 'load/bench/', may: ['load/', 'testing/', 'tracker/', 'raft/', 'wire/', 'cli/'] },
  { in: 'operator/plan/', may: ['operator/api/', 'wire/'], node: false },
  {
    in: 'operator/resources/',
    may: ['operator/api/', 'wire/', 'cli/options/aliases.ts'],
    node: false,
  },
  { in: 'operator/api/', may: ['wire/'], node: false },
  { in: 'operator/kube/', may: ['operator/api/', 'cli/'] },
  { in: 'operator/', may: ['operator/', 'wire/', 'cli/'] },
  { in: 'agent/torrent/', may: ['wire/'], node: false },
  { in: 'agent/peer/', may: ['agent/torrent/', 'wire/'] },
  { in: 'agent/storage/', may: ['agent/torrent/', 'wire/'] },
  { in: 'agent/discovery/', may: ['wire/'] },
  { in: 'agent/web-seeds/', may: ['agent/discovery/', 'agent/peer/', 'agent/torrent/', 'wire/'] },
  { in: 'agent/create/', may: ['agent/storage/', 'wire/'] },
  { in: 'agent/api/', may: ['wire/', 'pwa/files.ts'] },
  { in: 'agent/commands/', may: ['wire/', 'cli/'] },
  { in: 'agent/', may: ['agent/', 'wire/', 'cli/'] },
  { in: 'pwa/model/', may: ['wire/'], node: false },
  { in: 'pwa/', may: ['pwa/', 'wire/'] },
  { in: 'pwa/e2e/', may: ['e2e/', 'testing/', 'cli/', 'wire/', 'pwa/files.ts'] },
  { in: 'tools/chart/', may: ['operator/api/', 'testing/tools/'] },
  {
    in: 'e2e/',
    may: ['testing/', 'agent/', 'tracker/', 'operator/', 'load/', 'wire/', 'raft/', 'cli/', 'tools/'],
  },
]

/** The only files or folders that may import each package, so that replacing a package is a local change. */
const DEPENDENCY_WRAPPERS: Record<string, readonly string[]> = {
  koffi: ['tracker/native/libc.ts', 'load/generator/mmsg.ts', 'agent/storage/fs/native.ts'],
  'classic-level': ['tracker/replica/log/leveldb.ts'],
  pino: ['cli/log.ts'],
  'prom-client': [
    'tracker/server/stats/metrics.ts',
    'tracker/multicast/metrics.ts',
    'operator/metrics.ts',
    'agent/startup/metrics.ts',
    'cli/process-metrics.ts',
  ],
  '@kubernetes/client-node': ['operator/kube/client.ts'],
  yaml: ['cli/', 'tools/'],
  valibot: [
    'operator/api/',
    'operator/config.ts',
    'tools/chart/',
    'cli/',
    'wire/agent/control.ts',
    'wire/agent/control-fields.ts',
    'agent/storage/guard/ledger.ts',
  ],
  'web-push': ['cli/push.ts'],
  commander: ['cli/command.ts'],
  '@bufbuild/protovalidate': ['tracker/frontend/rpc/service.ts'],
  '@connectrpc/connect-node': [
    'tracker/admin/control/server.ts',
    'tracker/commands/ctl/common/client.ts',
    'tracker/commands/swarms/api-client.ts',
    'operator/controller/members.ts',
  ],
  'string-width': ['cli/terminal/screen.ts'],
  ws: ['tracker/frontend/ws/', 'agent/api/server.ts', 'load/bridge/server.ts', 'pwa/e2e/bench.ts'],
  idb: ['pwa/storage/indexed-db.ts'],
  uqr: ['agent/commands/qr.ts', 'pwa/components/'],
}

test('reports long files as a warning', (t) => {
  for (const file of code) {
    const lines = read(file).split('\n').length - 1
    if (lines > LONG_FILE_LINES)
      t.diagnostic(`${file} has ${lines} lines: consider splitting it by responsibility`)
  }
})

test('every source file starts with a header comment', () => {
  const withoutHeader = typescript.filter((f) => !/^(#!.*\n)?(\/\/|\/\*)/.test(read(f)))
  assert.deepEqual(withoutHeader, [])
})

test('imports respect the module boundaries', () => {
  const violations: string[] = []
  for (const file of typescript) {
    const rule = IMPORT_RULES.filter((w) => file.startsWith(w.in)).sort(
      (x, y) => y.in.length - x.in.length,
    )[0]
    if (rule === undefined) continue
    const workspace = `${file.split('/')[0]}/`
    const may = [rule.in, ...rule.may, ...(isTest(file) ? [workspace, 'testing/'] : [])]
    for (const i of importsOf(file)) {
      const to = target(i)
      const ours = /^(cli|wire|raft|tracker|load|operator|agent|pwa|testing|tools|e2e)\//.test(to)
      if (ours && !may.some((p) => to.startsWith(p))) violations.push(`${file}:${i.line} imports ${to}`)
      if (i.spec.startsWith('node:') && rule.node === false && !isTest(file))
        violations.push(`${file}:${i.line} imports ${i.spec}`)
    }
  }
  assert.deepEqual(violations, [])
})

test('there are no runtime import cycles', () => {
  const imports = new Map<string, string[]>()
  for (const file of typescript)
    imports.set(
      file,
      importsOf(file)
        .filter((i) => !i.typeOnly)
        .map(target)
        .filter((to) => /\.tsx?$/.test(to)),
    )
  const done = new Set<string>()
  const cycles: string[] = []
  const visit = (file: string, path: readonly string[]): void => {
    const at = path.indexOf(file)
    if (at >= 0) cycles.push([...path.slice(at), file].join(' -> '))
    if (at >= 0 || done.has(file)) return
    for (const to of imports.get(file) ?? []) visit(to, [...path, file])
    done.add(file)
  }
  for (const file of typescript) visit(file, [])
  assert.deepEqual(cycles, [])
})

/**
 * Maximum function length. Longer functions are listed below with their current length, and may only shrink.
 */
const MAX_FUNCTION_LINES = 70
const LONG_FUNCTIONS: Record<string, number> = {
  'e2e/fuzz/targets/parsers.ts parserTargets': 73,
  'e2e/kube-api/api-server.ts startApiServer': 74,
  'load/bench/cluster/report.ts printCluster': 111,
  'operator/kube/api.ts liveApi': 93,
  'operator/kube/events.ts newEvents': 75,
  'operator/kube/watch.ts newCache': 133,
  'raft/sim/cluster.ts nodeCommands': 88,
  'tracker/server/startup/replica.ts run': 87,
}

/** Returns the name and line count of every top-level function and every method of a top-level class. */
function functionsOf(file: string): { name: string; lines: number }[] {
  const lines = read(file).split('\n')
  const found: { name: string; lines: number }[] = []
  const head =
    /^(?: {2})?(?:export )?(?:(?:private|static|override|readonly) )*(?:async )?(?:function\*? |const |get |set )?(\w+)\b.*[({]$/
  for (let i = 0; i < lines.length; i++) {
    const match = head.exec(lines[i]!)
    if (
      match === null ||
      !/\(|=>/.test(lines[i]!) ||
      /^\s*(?:if|for|while|switch|return|test|describe)\b/.test(lines[i]!)
    )
      continue
    const indent = /^ */.exec(lines[i]!)![0]
    let end = i + 1
    // If the parameters span several lines, the body starts at the line that closes them.
    while (end < lines.length && !new RegExp(`^${indent}[})]`).test(lines[end]!)) end++
    if (/^\s*\).*[{(]$/.test(lines[end] ?? ''))
      for (end++; end < lines.length && !lines[end]!.startsWith(`${indent}}`); ) end++
    found.push({ name: match[1]!, lines: end - i + 1 })
  }
  return found
}

test('functions have at most 70 lines, and the listed exceptions do not grow', () => {
  const violations: string[] = []
  const seen = new Set<string>()
  for (const file of typescript.filter((f) => !/\.(case|kube|test)\.ts$/.test(f)))
    for (const { name, lines } of functionsOf(file)) {
      if (lines <= MAX_FUNCTION_LINES) continue
      const key = `${file} ${name}`
      seen.add(key)
      if (lines > (LONG_FUNCTIONS[key] ?? 0)) violations.push(`${key}: ${lines} lines`)
    }
  for (const key of Object.keys(LONG_FUNCTIONS))
    if (!seen.has(key)) violations.push(`${key} is short now: unlist it`)
  assert.deepEqual(violations, [])
})

test('comment lines fit in 110 columns', () => {
  const violations: string[] = []
  for (const file of typescript)
    read(file)
      .split('\n')
      .forEach((text, i) => {
        if (text.length > 110 && /^\s*(\/\/|\/\*\*|\*) ?\S/.test(text)) violations.push(`${file}:${i + 1}`)
      })
  assert.deepEqual(violations, [])
})

test('every exported value is used in another file', () => {
  const texts = new Map(typescript.map((f) => [f, read(f)]))
  const words = new Map<string, Set<string>>()
  for (const [file, text] of texts)
    for (const word of new Set(text.match(/\w+/g))) {
      if (!words.has(word)) words.set(word, new Set())
      words.get(word)!.add(file)
    }
  const violations: string[] = []
  for (const [file, text] of texts)
    for (const m of text.matchAll(/^export (?:async )?(?:const|let|function\*?|class) (\w+)/gm))
      if (words.get(m[1]!)!.size === 1 && m[1] !== 'clusterVersionEntry')
        violations.push(`${file} exports ${m[1]}`)
  assert.deepEqual(violations, [])
})

test('each wrapped dependency is imported only by its designated files', () => {
  const violations: string[] = []
  for (const file of typescript)
    for (const i of importsOf(file)) {
      const wrappers = DEPENDENCY_WRAPPERS[i.spec]
      if (wrappers !== undefined && !isTest(file) && !wrappers.some((d) => file.startsWith(d)))
        violations.push(`${file}:${i.line} imports ${i.spec}; its door is ${wrappers.join(', ')}`)
    }
  assert.deepEqual(violations, [])
})

test('the swarm table, operator planning, torrent logic and wire code use no clock, randomness or process state', () => {
  const violations: string[] = []
  for (const file of typescript.filter(
    (f) => /^(tracker\/swarm|operator\/(plan|resources)|agent\/torrent|wire)\//.test(f) && !isTest(f),
  ))
    read(file)
      .split('\n')
      .forEach((text, i) => {
        if (/\b(Date\.now|Math\.random|performance\.|process\.)/.test(text))
          violations.push(`${file}:${i + 1} ${text.trim()}`)
      })
  assert.deepEqual(violations, [])
})

test('there are no leftover work markers or default exports', () => {
  const violations: string[] = []
  // Concatenate the markers, so that this file does not match itself.
  const marks = new RegExp(`\\b(${['TO' + 'DO', 'FIX' + 'ME', 'XX' + 'X', 'HA' + 'CK'].join('|')})\\b`)
  for (const file of code)
    read(file)
      .split('\n')
      .forEach((text, i) => {
        if (marks.test(text)) violations.push(`${file}:${i + 1} ${text.trim()}`)
        if (/^export default /.test(text)) violations.push(`${file}:${i + 1} ${text.trim()}`)
      })
  assert.deepEqual(violations, [])
})

test('relative links in Markdown files point to existing files', () => {
  const violations: string[] = []
  for (const file of files.filter((f) => f.endsWith('.md')))
    for (const m of read(file).matchAll(/\]\((?!https?:|#|mailto:)([^)#\s]+)(#[^)]*)?\)/g))
      if (!existsSync(join(ROOT, dirname(file), m[1]!))) violations.push(`${file} links to ${m[1]}`)
  assert.deepEqual(violations, [])
})
