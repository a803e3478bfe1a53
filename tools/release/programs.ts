// Runs the programs that build and publish a release.

import { spawnSync } from 'node:child_process'
import { installCondaProgram } from '../../lib/testing/tools/conda.ts'
import { KUBE_PACKAGES } from '../../lib/testing/tools/kube.ts'

/** The conda-forge package of each program whose version is pinned. */
export const PINNED_PROGRAMS: Readonly<Record<string, string>> = {
  cosign: 'cosign=3.0.4',
  crane: 'crane=0.21.6',
  gh: 'gh=2.102.0',
  helm: KUBE_PACKAGES.helm4,
  syft: 'syft=1.44.0',
}

type RunOptions = {
  readonly cwd?: string
  readonly input?: string
  /** Additional environment variables. */
  readonly env?: NodeJS.ProcessEnv
  /** Matches the error output of a query for something that does not exist. The result is then empty. */
  readonly notFound?: RegExp
}

/**
 * Prints a command, runs it and returns its trimmed standard output. Installs a pinned program first. Rejects
 * with the output if the command fails. Pass secrets only in `input` or `env`.
 */
export async function run(command: readonly string[], options: RunOptions = {}): Promise<string> {
  const [program, ...args] = command as [string, ...string[]]
  const pinned = PINNED_PROGRAMS[program]
  const file = pinned === undefined ? program : await installCondaProgram(pinned, program)
  console.error(`+ ${command.join(' ')}`)
  const { error, status, signal, stdout, stderr } = spawnSync(file, args, {
    cwd: options.cwd,
    input: options.input,
    env: { ...process.env, ...options.env },
    encoding: 'utf8',
    maxBuffer: Infinity,
  })
  if (error !== undefined) throw new Error(`cannot run ${program}: ${error.message}; is it installed?`)
  if (status === 0) return stdout.trim()
  if (options.notFound?.test(stderr)) return ''
  throw new Error(`${program} exited with ${status ?? signal}:\n${stdout}${stderr}`)
}
