// Translates the stack traces of a bundle to the source files, at the time that they are printed. Node's own
// support for source maps would read every map at startup.

import { readFileSync } from 'node:fs'
import { SourceMap } from 'node:module'

/** The URL of the bundle's folder. The bundler would rewrite `import.meta.url` to that of this file. */
const FOLDER = import.meta.resolve('./')
const LOCATION_PATTERN = new RegExp(`${RegExp.escape(FOLDER)}([\\w.-]+\\.mjs):(\\d+):(\\d+)`, 'g')

/** A parsed map takes several megabytes, so the garbage collector may drop it. */
const mapsByFile = new Map<string, WeakRef<SourceMap>>()

/**
 * Replaces the locations in the bundle with those in the sources, in the `stack` of `error` and of its
 * causes. Returns `error`, and never throws.
 */
export function withSourceLocations<T>(error: T): T {
  // The loop also visits the errors that it adds.
  const errors = new Set<unknown>([error])
  for (const one of errors) {
    if (!(one instanceof Error) || typeof one.stack !== 'string') continue
    // The stack of an error from a worker thread cannot be assigned.
    const value = one.stack.replace(LOCATION_PATTERN, toSourceLocation)
    Reflect.defineProperty(one, 'stack', { value, writable: true })
    for (const cause of [one.cause, (one as AggregateError).errors].flat()) errors.add(cause)
  }
  return error
}

function toSourceLocation(location: string, file: string, line: string, column: string): string {
  try {
    const map =
      mapsByFile.get(file)?.deref() ??
      new SourceMap(JSON.parse(readFileSync(new URL(`${file}.map`, FOLDER), 'utf8')))
    mapsByFile.set(file, new WeakRef(map))
    const origin = map.findOrigin(Number(line), Number(column))
    if ('fileName' in origin)
      return `${new URL(origin.fileName, FOLDER)}:${origin.lineNumber}:${origin.columnNumber}`
  } catch {
    // Without a readable map, the location in the bundle is still of use.
  }
  return location
}
