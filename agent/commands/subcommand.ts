// Types and helpers for declaring `skep agent` subcommands. The other files in this directory define the
// commands.

import { resolve } from 'node:path'
import type { AgentClient } from './connection.ts'

export type CommandContext = {
  readonly client: AgentClient
  readonly json: boolean
  readonly options: Readonly<Record<string, unknown>>
  /** Writes a line to standard output. */
  readonly print: (text: string) => void
  /** Writes a human-readable line to standard error. */
  readonly printToStderr: (text: string) => void
  /** This signal is aborted when the user interrupts the command. */
  readonly interruptSignal: AbortSignal
}

export type Subcommand = {
  readonly name: string
  readonly summary: string
  /** The positional arguments, each as its commander syntax (such as `<torrent>`) and its help text. */
  readonly positionalArguments?: readonly (readonly [syntax: string, text: string])[]
  readonly options?: readonly (readonly [flags: string, text: string])[]
  readonly extraHelpText?: string
  /** Runs the command and returns its exit code. Rejects with a `UsageError` or an `AgentError`. */
  run(context: CommandContext, ...args: string[]): Promise<number>
}

/**
 * Resolves `path` against the working directory if the agent is local. For a remote agent, returns it
 * unchanged.
 */
export const resolvePathForAgent = ({ client }: CommandContext, path: string): string =>
  client.isAgentLocal ? resolve(path) : path

export const printJson = ({ print }: CommandContext, value: unknown): void =>
  print(JSON.stringify(value, null, 2))
