// Keeps a bundle from loading parts of Node.js that a command does not use. Every line stays in its place, so
// the source maps remain correct. A pattern that no longer matches only makes a command slower, which
// cli/small-commands.slow.test.ts notices.

import { join } from 'node:path'
import type { Plugin } from 'rolldown'

const IMPORT_PATTERN = /^import (?:([\w$]+), )?(\{.*\}|(?:\* as )?[\w$]+) from "node:([\w/]+)";$/gm
const REQUIRE_PATTERN = /^const (https|tls|zlib) = require\('\1'\);$/gm
const PROMISIFIED_ZLIB_PATTERN = /promisify\(zlib\.\w+\)/g
const LOCALE_SORT_PATTERN = /\.sort\(\(a, b\) => a\.localeCompare\(b\)\)/
/** Modules that take milliseconds to load, and that most commands import but never call. */
const RARELY_USED = ['dns/promises', 'http2', 'https', 'tls', 'zlib']

/**
 * Replaces the imports of built-in modules with `process.getBuiltinModule`. An `import` reads every export of
 * the module, and some are getters that load further modules, such as all streams for `node:fs`.
 */
export const directBuiltins: Plugin = {
  name: 'direct-builtins',
  renderChunk: (code) => ({
    code: code.replace(
      IMPORT_PATTERN,
      (_, first, names, id) => (first ? declarationOf(first, id) : '') + declarationOf(names, id),
    ),
    map: null,
  }),
}

/** Makes `ws` and Connect, which only read from their rarely used modules, load them on demand. */
export const lazyRequires: Plugin = {
  name: 'lazy-requires',
  transform: {
    filter: { id: /node_modules.(ws.lib|@connectrpc.connect-node.*compression)/ },
    handler: (code) => ({
      code: code
        .replace(REQUIRE_PATTERN, (_, id) => lazyModule(id, id))
        .replace(PROMISIFIED_ZLIB_PATTERN, '(...args) => $&(...args)'),
      map: null,
    }),
  },
}

/** Makes Connect get its `Headers` from cli/light-headers.ts in the checkout at `root`. */
export function lightHeaders(root: string): Plugin {
  const path = JSON.stringify(join(root, 'cli/light-headers.ts'))
  return {
    name: 'light-headers',
    transform: {
      filter: {
        id: /node_modules.(@connectrpc|headers-polyfill)/,
        code: ['new Headers(', 'globalThis.Headers'],
      },
      handler: (code, id) => ({
        // The polyfill's test for the global class would load it, and its sort would load ICU's collation.
        code: id.includes('headers-polyfill')
          ? code
              .replaceAll('typeof globalThis.Headers', '"undefined"')
              .replace(LOCALE_SORT_PATTERN, '.sort()')
          : `import { createHeaders } from ${path}; ${code.replaceAll('new Headers(', 'createHeaders(')}`,
        map: null,
      }),
    },
  }
}

/** Declares a placeholder that loads the module `id` when a member is read. It supports only reading. */
function lazyModule(name: string, id: string): string {
  return `let ${name} = new Proxy({}, { get: (_, key) => (${name} = process.getBuiltinModule("node:${id}"))[key] });`
}

/**
 * Declares `names`, which are `NAME`, `* as NAME` or `{ A, B as C }`, from the module `id`. The namespace and
 * the functions of a rarely used module are placeholders that load it and replace themselves at first use.
 */
function declarationOf(names: string, id: string): string {
  const module = `process.getBuiltinModule("node:${id}")`
  const namespace = /^\* as (.+)/.exec(names)?.[1]
  if (namespace !== undefined)
    return RARELY_USED.includes(id) ? lazyModule(namespace, id) : `const ${namespace} = ${module};`
  const imports = [...names.matchAll(/([\w$]+)(?: as ([\w$]+))?/g)]
  const isLazy =
    RARELY_USED.includes(id) &&
    names.startsWith('{') &&
    imports.every(([, name]) => isPlainFunction(Reflect.get(process.getBuiltinModule(id)!, name!)))
  if (!isLazy) return `const ${names.replaceAll(' as ', ': ')} = ${module};`
  return imports
    .map(([, name, local = name]) => `let ${local} = (...args) => (${local} = ${module}.${name})(...args);`)
    .join(' ')
}

/** False for a class, and for a function with members, such as the one that `promisify` looks for. */
function isPlainFunction(value: unknown): boolean {
  return (
    typeof value === 'function' &&
    /^[a-z]/.test(value.name) &&
    Object.getOwnPropertySymbols(value).length === 0
  )
}
