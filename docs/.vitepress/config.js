// VitePress configuration. The pages are plain Markdown that also renders in a repository browser.

import { readdirSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { defineConfig } from 'vitepress'

const DOCS = new URL('..', import.meta.url)
/** URL prefix for files outside docs/. Without it, links to such files are rendered as plain text. */
const SOURCE_URL = process.env.SKEP_SOURCE_URL?.replace(/\/$/, '')

function read(path) {
  return readFileSync(new URL(path, DOCS), 'utf8')
}

/** Builds the sidebar from the headings and lists in README.md, followed by the decision records. */
function sidebar() {
  const groups = read('README.md')
    .split(/^## /m)
    .slice(1)
    .map((section) => ({
      text: section.split('\n')[0],
      collapsed: false,
      items: [...section.matchAll(/^- \[(.+?)\]\((.+?)\.md\)/gm)].map(([, text, path]) => ({
        text,
        link: `/${path.replace(/README$/, '')}`,
      })),
    }))
  const decisions = readdirSync(new URL('decisions', DOCS))
    .filter((file) => file !== 'README.md')
    .sort()
    .map((file) => ({ text: /^# (.*)/.exec(read(`decisions/${file}`))[1], link: `/decisions/${file}` }))
  return [...groups, { text: 'Decisions', collapsed: true, items: decisions }]
}

/** Points links that leave docs/ at the repository, and links to README.md at the directory's index. */
function repositoryLinks(md) {
  md.core.ruler.push('repository-links', ({ tokens, env }) => {
    const directory = posix.dirname(`docs/${env.relativePath}`)
    for (const inline of tokens.map((token) => token.children ?? []))
      for (const [index, token] of inline.entries()) {
        const href = token.type === 'link_open' ? token.attrGet('href') : null
        if (href === null || /^(\w+:|#)/.test(href)) continue
        const path = posix.join(directory, href)
        if (path.startsWith('docs/')) token.attrSet('href', href.replace(/README\.md/, 'index.md'))
        else if (SOURCE_URL) token.attrSet('href', `${SOURCE_URL}/${path}`)
        else {
          const close = inline.slice(index).find((next) => next.type === 'link_close')
          Object.assign(token, { type: 'span_open', tag: 'span', attrs: [['title', path]] })
          Object.assign(close, { type: 'span_close', tag: 'span' })
        }
      }
  })
}

export default defineConfig({
  title: 'Skep',
  description: 'A highly available BitTorrent tracker, replicated with Raft',
  rewrites: { 'README.md': 'index.md', ':directory/README.md': ':directory/index.md' },
  markdown: {
    // Use GitHub's anchors, so that section links work in both places.
    anchor: {
      slugify: (heading) =>
        heading
          .toLowerCase()
          .replace(/[^\w -]/g, '')
          .replaceAll(' ', '-'),
    },
    config: (md) => md.use(repositoryLinks),
  },
  themeConfig: { search: { provider: 'local' }, outline: [2, 3], sidebar: sidebar() },
})
