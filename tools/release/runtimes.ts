// The check of the runtime with which a release's command and library begin.

import { OLDEST_NODE_VERSION } from './version.ts'

const [MAJOR, MINOR] = OLDEST_NODE_VERSION.split('.')

/**
 * A script that sets `problem` to a message if the runtime is not supported. Old versions can parse it. Bun
 * and Deno report a supported version of Node.js.
 */
export const RUNTIME_CHECK = `const { bun, deno, node } = process.versions
const [major, minor] = node.split('.').map(Number)
const problem =
  (bun || deno || major < ${MAJOR} || (major === ${MAJOR} && minor < ${MINOR})) &&
  \`cannot run on \${bun ? 'Bun' : deno ? 'Deno' : \`Node.js \${node}\`}; use Node.js ${MAJOR}.${MINOR} or later\``
