// Generates lib/wire/proto/gen/ from the .proto files with buf and protoc-gen-es, which npx fetches on
// demand. The output is committed, so this is needed only after a .proto change.

import { type SpawnSyncReturns, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'

export const PROTO_DIR = join(import.meta.dirname, '../lib/wire/proto')
const NPX_PACKAGE_ARGS = ['-p', '@bufbuild/buf@1.75.0', '-p', '@bufbuild/protoc-gen-es@2.17.0']

/** Returns the expected contents of gen/SOURCES: the digests of each .proto file and of buf.gen.yaml. */
export function computeSourceDigests(): string {
  const files = readdirSync(PROTO_DIR, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.proto') || file === 'buf.gen.yaml')
    .sort()
  return files
    .map(
      (file) =>
        `${createHash('sha256')
          .update(readFileSync(join(PROTO_DIR, file)))
          .digest('hex')}  ${file}\n`,
    )
    .join('')
}

/** Runs the pinned version of buf, with protoc-gen-es on its PATH. */
export function runBuf(...args: string[]): SpawnSyncReturns<string> {
  return spawnSync('npx', ['--yes', ...NPX_PACKAGE_ARGS, '--', 'buf', ...args], { encoding: 'utf8' })
}

/**
 * Returns the arguments of buf that write gen/ into the folder `output`. They cover only our own files,
 * because the protovalidate package already ships code for those under buf/.
 */
export function bufGenerateArgs(output: string): string[] {
  return [
    'generate',
    PROTO_DIR,
    '--template',
    join(PROTO_DIR, 'buf.gen.yaml'),
    '--path',
    join(PROTO_DIR, 'skep'),
    '--path',
    join(PROTO_DIR, 'kubelet'),
    '-o',
    output,
  ]
}

if (import.meta.main) {
  for (const args of [['lint', PROTO_DIR], ['format', '-w', PROTO_DIR], bufGenerateArgs(PROTO_DIR)]) {
    const { status, stdout, stderr, error } = runBuf(...args)
    if (status !== 0) throw error ?? new Error(`buf ${args[0]} failed:\n${stdout}${stderr}`)
  }
  writeFileSync(join(PROTO_DIR, 'gen/SOURCES'), computeSourceDigests())
  console.log(`generated ${relative(process.cwd(), join(PROTO_DIR, 'gen'))}`)
}
