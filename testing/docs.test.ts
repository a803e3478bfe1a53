// Checks the links in all Markdown files, the requirements and the tour. docs.slow.test.ts runs the tour.

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { projectFiles, ROOT } from './project-files.ts'
import { parseRunnerOptions } from './runner/options.ts'
import { TOUR_PAGE, tourCommands } from './tour.ts'

const MAX_TOUR_SOURCE_FILES = 12

const markdownPages = projectFiles('**/*.md')

function readProse(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8').replace(/^ *```[\s\S]*?^ *```/gm, '')
}

/** Returns the anchors that GitHub generates for a page's headings. */
function anchorsOf(path: string): string[] {
  return [...readProse(path).matchAll(/^#+ (.*)$/gm)].map((heading) =>
    heading[1]!
      .toLowerCase()
      .replace(/[^\w -]/g, '')
      .replaceAll(' ', '-'),
  )
}

/** Returns the TypeScript files to which a part of the tour links. */
function linkedSourcesOf(prose: string): string[] {
  return [...prose.matchAll(/\]\(([^)]+\.tsx?)\)/g)].map(([, path]) => join(dirname(TOUR_PAGE), path!))
}

/** True if `code` declares the function or method `name`. A constant or an `a.b` only needs to occur. */
function hasName(code: string, name: string): boolean {
  const isFunction = /^[a-z]\w*$/.test(name)
  const pattern = isFunction
    ? `(function |^  (private |protected )?)${name}\\(`
    : `\\b${RegExp.escape(name)}\\b`
  return new RegExp(pattern, 'm').test(code)
}

test('relative links point to existing files', () => {
  assert.ok(markdownPages.includes('docs/README.md'))
  const broken: string[] = []
  for (const page of markdownPages) {
    const text = readFileSync(join(ROOT, page), 'utf8')
    for (const [, path] of text.matchAll(/\]\((?!https?:|#|mailto:)([^)#\s]+)(#[^)]*)?\)/g))
      if (!existsSync(join(ROOT, dirname(page), path!))) broken.push(`${page} links to ${path}`)
  }
  assert.deepEqual(broken, [])
})

test('links to sections name headings that exist', () => {
  const broken: string[] = []
  for (const page of markdownPages)
    for (const [, path, anchor] of readProse(page).matchAll(/\]\((?!https?:)([^)#\s]+\.md)?#([^)]+)\)/g)) {
      const target = path === undefined ? page : join(dirname(page), path)
      if (!anchorsOf(target).includes(anchor!)) broken.push(`${page} links to ${target}#${anchor}`)
    }
  assert.deepEqual(broken, [])
})

test('each requirement says where to see it, and links to a test', () => {
  const rows = readProse('docs/concepts/requirements.md').match(/^\| (?!Requirement|---).*/gm)!
  const evidence = /^\|.+\|.+\| .+; \[.+\]\(\S+(\.(test|spec)\.ts|\/(e2e|fuzz)\/\S+\.ts)\) \|$/
  assert.deepEqual(
    rows.filter((row) => !evidence.test(row)),
    [],
  )
})

test('each section of the tour links to one source file, which has the names that it quotes', () => {
  const prose = readProse(TOUR_PAGE)
  assert.ok(linkedSourcesOf(prose).length <= MAX_TOUR_SOURCE_FILES, 'the tour links to too many files')
  const sections = prose.split(/^(?=##)/m).filter((text) => text.startsWith('### '))
  assert.ok(sections.length > 0)
  for (const section of sections) {
    const [source, ...others] = linkedSourcesOf(section)
    assert.ok(source !== undefined && others.length === 0, `not exactly one source file in: ${section}`)
    const code = readFileSync(join(ROOT, source), 'utf8').replace(/^ *(\/\/|\/?\*).*/gm, '')
    for (const [, name] of section.matchAll(/`(.+?)`/g))
      assert.ok(hasName(code, name!), `the tour names ${name}, which ${source} does not have`)
  }
})

test('the `npm test` commands of the tour select existing tests', () => {
  const commands = tourCommands().filter(({ command }) => command.startsWith('npm test '))
  assert.ok(commands.length > 0)
  for (const { command } of commands) {
    const words = command.match(/'.*?'|\S+/g)!.map((word) => word.replaceAll("'", ''))
    const { paths, namePatterns } = parseRunnerOptions(words.slice(words.indexOf('--') + 1), false)
    const code = paths.map((path) => readFileSync(join(ROOT, path), 'utf8')).join('')
    for (const pattern of namePatterns) assert.ok(code.includes(`'${pattern}`), `no test matches: ${command}`)
  }
})
