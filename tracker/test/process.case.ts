// Test helpers that run real `skep` processes and expose their output, exit status and HTTP endpoints. They
// wait for events, never for a fixed time.

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { UsageError } from '@skep/runtime/command.ts'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { type WatchedProcess, watchProcess } from '@skep/testing/harness/processes.ts'
import { SKEP } from '@skep/testing/harness/skep.ts'
import { LOCAL_FLAGS } from '@skep/testing/harness/tracker.ts'
import { NO_REGISTRY } from '@skep/testing/registry.ts'
import { ctlCommand } from '../commands/ctl/main.ts'

export const LOCAL_FLAGS_WITH_JSON_LOGS = [...LOCAL_FLAGS, '--log-format=json']
export const INFO_HASH_HEX = '0123456789abcdef0123456789abcdef01234567'

export function createTempDir(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'skep-process-'))
  t.after(() => rmSync(path, { recursive: true, force: true }))
  return path
}

export function announcePath(port: number, more = '', hash = INFO_HASH_HEX): string {
  return (
    `/announce?info_hash=${hash.replace(/../g, '%$&')}&peer_id=-TS0000-${String(port).padStart(12, '0')}` +
    `&port=${port}&left=0&event=started&compact=1${more}`
  )
}

export type LogLine = Readonly<Record<string, unknown>> & { readonly msg: string }

export type SkepProcess = WatchedProcess & {
  /** Resolves with the first past or future log line that matches. Rejects if the process exits first. */
  waitForLog(pattern: RegExp): Promise<LogLine>
  /** Resolves with the first match in the combined output. */
  waitForOutput(pattern: RegExp): Promise<string>
}

type SpawnFunction = (program: string, args: readonly string[], options: SpawnOptions) => ChildProcess

/**
 * Starts skep with these arguments and kills it when the test ends. `start` replaces `spawn`, for example to
 * run as another user.
 */
export function spawnSkep(
  t: TestContext,
  args: readonly string[],
  options: SpawnOptions = {},
  start: SpawnFunction = spawn,
): SkepProcess {
  const child = start(process.execPath, [SKEP, ...args], {
    env: bareEnvironment(),
    stdio: ['ignore', 'pipe', 'pipe'],
    ...options,
  })
  t.after(() => child.kill('SIGKILL'))
  const watched = watchProcess(child)
  const lines = (): LogLine[] =>
    (watched.text().match(/^\{.*\n/gm) ?? []).map((line) => JSON.parse(line) as LogLine)
  return {
    ...watched,
    waitForLog: (pattern) =>
      watched.waitFor(String(pattern), () => lines().find(({ msg }) => pattern.test(msg))),
    waitForOutput: (pattern) => watched.waitFor(String(pattern), () => pattern.exec(watched.text())?.[0]),
  }
}

export type HttpResult = { readonly status: number; readonly text: string }

export async function httpGet(port: unknown, path: string): Promise<HttpResult> {
  const response = await fetch(`http://127.0.0.1:${port}${path}`)
  return { status: response.status, text: await response.text() }
}

/** Runs `skep ctl` in this process, which avoids starting Node for each call. `text` is both outputs. */
export async function ctl(...args: string[]) {
  const result = { code: 0, out: '', err: '', text: '' }
  const writer = (stream: 'out' | 'err') => (text: string) => {
    result[stream] += text
    result.text += text
  }
  const [writeStdout, writeStderr] = [writer('out'), writer('err')]
  result.code = await ctlCommand(args, { environment: NO_REGISTRY, writeStdout, writeStderr }).catch(
    (error: unknown) => {
      if (!(error instanceof UsageError)) throw error
      writeStderr(error.message)
      return error.exitCode
    },
  )
  return result
}

/** Starts a tracker on free ports and resolves once it logs a message that matches `ready` and names them. */
export async function startTrackerUntilLogged(
  t: TestContext,
  ready: RegExp,
  dataDir: string,
  ...more: string[]
) {
  const tracker = spawnSkep(t, ['tracker', ...LOCAL_FLAGS_WITH_JSON_LOGS, `--data-dir=${dataDir}`, ...more])
  const ports = await tracker.waitForLog(ready)
  return {
    ...tracker,
    ports,
    udp: ports.udp,
    control: ports.control,
    get: (path: string) => httpGet(ports.http, path),
    ctl: (...args: string[]) => ctl(...args, `--data-dir=${dataDir}`, `--control-port=${ports.control}`),
  }
}

/** Starts a tracker on free ports and resolves once it is serving. */
export function startServingTracker(t: TestContext, dataDir: string, ...more: string[]) {
  return startTrackerUntilLogged(t, /^serving$/, dataDir, ...more)
}
