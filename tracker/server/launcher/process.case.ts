// Test helpers that run real `skep` processes and expose their output, exit status and HTTP endpoints. They
// wait for events, never for a fixed time.

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'

export const SKEP = fileURLToPath(new URL('../../../skep.ts', import.meta.url))
export const LOCAL = [
  ...['--host=127.0.0.1', '--udp-port=0', '--http-port=0', '--control-port=0', '--memory=16MiB'],
  ...['--health-port=0', '--proxied-udp-port=0', '--udp-workers=1', '--log-format=json'],
]
export const HASH = '0123456789abcdef0123456789abcdef01234567'

export function folder(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'skep-process-'))
  t.after(() => rmSync(path, { recursive: true, force: true }))
  return path
}

export const announce = (port: number, more = '', hash = HASH): string =>
  `/announce?info_hash=${hash.replace(/../g, '%$&')}&peer_id=-TS0000-${String(port).padStart(12, '0')}` +
  `&port=${port}&left=0&event=started&compact=1${more}`

export type Line = Readonly<Record<string, unknown>> & { readonly msg: string }

export type Skep = {
  readonly child: ChildProcess
  readonly ended: Promise<{ readonly code: number | null; readonly signal: string | null }>
  /** Returns all standard output and standard error so far. */
  text(): string
  /** Resolves with the first past or future log line that matches. Rejects if the process exits first. */
  line(pattern: RegExp): Promise<Line>
  /** Resolves with the first match in the combined output. */
  said(pattern: RegExp): Promise<string>
}

type Start = (program: string, args: readonly string[], options: SpawnOptions) => ChildProcess

/**
 * Starts skep with these arguments and kills it when the test ends. `start` replaces `spawn`, for example to
 * run as another user.
 */
export function skep(
  t: TestContext,
  args: readonly string[],
  options: SpawnOptions = {},
  start: Start = spawn,
): Skep {
  const child = start(process.execPath, [SKEP, ...args], {
    env: bareEnvironment(),
    stdio: ['ignore', 'pipe', 'pipe'],
    ...options,
  })
  t.after(() => child.kill('SIGKILL'))
  let text = ''
  const listeners = new Set<() => void>()
  const lines: Line[] = []
  for (const stream of [child.stdout, child.stderr]) {
    if (stream === null) continue
    createInterface({ input: stream }).on('line', (line) => {
      text += `${line}\n`
      if (line.startsWith('{')) lines.push(JSON.parse(line) as Line)
      for (const check of listeners) check()
    })
  }
  const ended = new Promise<{ code: number | null; signal: string | null }>((resolve) =>
    child.once('close', (code, signal) => resolve({ code, signal })),
  )
  const until = <T>(what: string, find: () => T | undefined): Promise<T> =>
    new Promise((resolve, reject) => {
      const check = (): void => {
        const found = find()
        if (found === undefined) return
        listeners.delete(check)
        resolve(found)
      }
      listeners.add(check)
      check()
      void ended.then(() => reject(new Error(`the process exited without printing ${what}: ${text}`)))
    })
  return {
    child,
    ended,
    text: () => text,
    line: (pattern) => until(String(pattern), () => lines.find(({ msg }) => pattern.test(msg))),
    said: (pattern) => until(String(pattern), () => pattern.exec(text)?.[0]),
  }
}

export type HttpResult = { readonly status: number; readonly text: string }

export async function get(port: unknown, path: string): Promise<HttpResult> {
  const response = await fetch(`http://127.0.0.1:${port}${path}`)
  return { status: response.status, text: await response.text() }
}

/** Starts a tracker on free ports and resolves once it is serving. */
export async function answering(t: TestContext, dataDir: string, ...more: string[]) {
  const tracker = skep(t, ['tracker', ...LOCAL, `--data-dir=${dataDir}`, ...more])
  const { http, udp, control } = await tracker.line(/^answering$/)
  return { ...tracker, udp, control, get: (path: string) => get(http, path) }
}
