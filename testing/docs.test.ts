// Checks the links in all Markdown files.

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { projectFiles, ROOT } from './project-files.ts'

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
