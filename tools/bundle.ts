// Bundles cli/main.ts and everything that it imports into a few JavaScript files, for
// lib/runtime/startup/bundle-cache.ts. Names are kept, and each file has a source map for
// lib/runtime/stack-traces.ts. The script in `new Worker(new URL(...))` is bundled too. Elsewhere,
// `import.meta.url` and `import.meta.dirname` still refer to the source file. release/bundle.ts extends this
// to a bundle that needs no sources.
//
// Usage: node bundle.ts ROOT OUTPUT_FOLDER. Prints the stamps of the inputs as JSON.

import { closeSync, fsyncSync, openSync, statSync } from 'node:fs'
import { dirname, isAbsolute, join, relative, sep } from 'node:path'
import { fileStamp } from '@skep/runtime/startup/bundle-cache.ts'
import { type OutputOptions, type Plugin, rolldown } from 'rolldown'
import { directBuiltins, lazyRequires, lightHeaders } from './quick-start/builtins.ts'
import { fewChunks } from './quick-start/chunks.ts'
import { decodedDescriptors, inlinedIdempotencyLevel } from './quick-start/descriptors.ts'

/** Packages that load native code. A bundle imports them from node_modules. */
export const NATIVE_PACKAGES = ['classic-level', 'koffi']
/** Native packages that `ws` uses if they are installed. */
const OPTIONAL_PACKAGES = ['bufferutil', 'utf-8-validate']
/** Inputs besides the project's modules. The lock files stand for all installed packages. */
const OTHER_INPUTS = [
  'tools/bundle.ts',
  ...['builtins', 'chunks', 'descriptors'].map((name) => `tools/quick-start/${name}.ts`),
  'package-lock.json',
  'node_modules/.package-lock.json',
]

/**
 * Returns a plugin's result for code that was rewritten within its lines, so that the lines of the source map
 * remain correct. Throws if a line was added or removed.
 */
export function withSameLines(original: string, code: string): { code: string; map: null } {
  if (code.split('\n').length !== original.split('\n').length)
    throw new Error('cannot bundle: a rewrite changed the number of lines, which would break the source map')
  return { code, map: null }
}

export const EXTERNAL_PACKAGES = [...NATIVE_PACKAGES, ...OPTIONAL_PACKAGES]
export const OUTPUT_OPTIONS: OutputOptions = {
  entryFileNames: '[name].mjs',
  chunkFileNames: '_[name].mjs',
  // V8 keeps the source text in memory, at two bytes per character unless it is all Latin-1.
  comments: false,
  sourcemap: true,
  sourcemapExcludeSources: true,
  plugins: [directBuiltins],
  minify: { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } },
}

const WORKER_URL_PATTERN = /(?<=new Worker\()new URL\('([^']+\.ts)', import\.meta\.url\)/g

/** Returns an expression for the URL of `path`, relative to the bundle so that the checkout can be moved. */
function urlExpression(output: string, path: string): string {
  return `new URL(${JSON.stringify(relative(output, path).split(sep).map(encodeURIComponent).join('/'))}, import.meta.url)`
}

/** Returns the plugins that every bundle of the checkout at `root` needs, for a bundle in `output`. */
export function bundlePlugins(root: string, output: string): Plugin[] {
  return [
    sourceLocations(output),
    decodedDescriptors,
    inlinedIdempotencyLevel,
    lazyRequires,
    lightHeaders(root),
    fewChunks(root),
  ]
}

/** Returns the plugin that bundles worker scripts and rewrites `import.meta`. */
function sourceLocations(output: string): Plugin {
  return {
    name: 'source-locations',
    transform: {
      filter: { code: 'import.meta.' },
      handler(code, path) {
        // The bundler's own runtime has no source file.
        if (!isAbsolute(path)) return null
        const withWorkers = code.replace(WORKER_URL_PATTERN, (_, script: string) => {
          const id = join(dirname(path), script)
          return `new URL(import.meta.ROLLUP_FILE_URL_${this.emitFile({ type: 'chunk', id })})`
        })
        const rewritten = withWorkers.replace(
          /import\.meta\.(url|dirname|filename|main)\b/g,
          (_, property) => {
            if (property === 'main') return 'false'
            if (property === 'url') return `(${urlExpression(output, path)}.href)`
            const file = `process.getBuiltinModule('node:url').fileURLToPath(${urlExpression(output, path)})`
            return property === 'filename' ? file : `process.getBuiltinModule('node:path').dirname(${file})`
          },
        )
        return withSameLines(code, rewritten)
      },
    },
  }
}

/** Writes the bundle of the checkout at `root` into `output`. Returns the stamps of its inputs by path. */
async function writeCachedBundle(root: string, output: string): Promise<Record<string, string>> {
  const startedAtMs = Date.now()
  const inputs = new Set(OTHER_INPUTS)
  const recordInputs: Plugin = {
    name: 'record-inputs',
    buildEnd() {
      for (const path of [...this.getModuleIds()].filter(isAbsolute).map((id) => relative(root, id)))
        if (!path.includes('node_modules')) inputs.add(path)
    },
  }
  const bundle = await rolldown({
    input: join(root, 'cli/main.ts'),
    cwd: root,
    platform: 'node',
    // The Kubernetes client is large, and only the operator needs it.
    external: [...EXTERNAL_PACKAGES, '@kubernetes/client-node'],
    plugins: [...bundlePlugins(root, output), recordInputs],
  })
  const written = await bundle.write({ ...OUTPUT_OPTIONS, dir: output })
  // After a power failure, the manifest must not refer to files that were lost.
  for (const { fileName } of written.output) {
    const file = openSync(join(output, fileName), 'r+')
    fsyncSync(file)
    closeSync(file)
  }
  const stamps = Object.fromEntries([...inputs].map((path) => [path, fileStamp(join(root, path))]))
  for (const path of inputs) {
    const modifiedAtMs = statSync(join(root, path), { throwIfNoEntry: false })?.mtimeMs ?? 0
    if (modifiedAtMs >= startedAtMs && modifiedAtMs <= Date.now() + 1)
      throw new Error(`${path} changed during the build`)
  }
  return stamps
}

if (import.meta.main) console.log(JSON.stringify(await writeCachedBundle(process.argv[2]!, process.argv[3]!)))
