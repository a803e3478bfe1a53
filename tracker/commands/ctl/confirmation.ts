// Says what a call of `skep ctl` rejects or deletes, before the call is made. In a terminal, the user must
// then confirm it. A script needs `--yes` if the call affects live swarms.

import { create, type DescMethod, toJson } from '@bufbuild/protobuf'
import { ExitError } from '@skep/runtime/command.ts'
import { askInTerminal } from '@skep/runtime/terminal/streams.ts'
import { type ChangePreview, Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { describeConsequences } from '@skep/wire/tracker/consequences.ts'
import { CONTROL_METHODS, type ControlMethod } from '@skep/wire/tracker/control-methods.ts'
import type { ClusterClient } from '../../admin/client/client.ts'

export const YES_OPTION = [
  '-y, --yes',
  'Confirm a change that rejects live swarms or deletes something.',
] as const

type Confirmation = {
  readonly isConfirmed: boolean
  readonly warn: (text: string) => void
  /** Resolves with true if the user agrees. It is null without a terminal. */
  readonly ask: (() => Promise<boolean>) | null
}

type Call = (request: object, options?: object) => Promise<{ preview?: ChangePreview }>

/** Returns a client whose unary calls are confirmed first. They reject with `ExitError` if they are not. */
export function confirmingClient(
  client: ClusterClient,
  { isConfirmed, warn, ask }: Confirmation,
): ClusterClient {
  /** The calls of a long import have the same warning. */
  const confirmedWarnings = new Set<string>()
  const confirm = async (method: DescMethod, call: Call, request: object): Promise<void> => {
    const name = method.name as ControlMethod
    const { hasPreview } = CONTROL_METHODS[name]
    const { preview } = hasPreview ? await call({ ...request, dryRun: true }) : {}
    const json = toJson(method.input, create(method.input, request as never)) as object
    const warning = describeConsequences(name, json, preview).join(' ')
    if (warning === '' || (preview === undefined && confirmedWarnings.has(warning))) return
    warn(warning)
    const affectsSwarms =
      preview !== undefined && (preview.swarms + preview.uncheckedBrowsers > 0 || preview.incomplete)
    if (!isConfirmed && !(ask === null ? !affectsSwarms : await ask()))
      throw new ExitError(`the change was not made${ask === null ? '; add --yes to confirm it' : ''}`)
    confirmedWarnings.add(warning)
  }
  const calls = Cluster.methods
    .filter(({ methodKind }) => methodKind === 'unary')
    .map((method) => {
      const call = client[method.localName as keyof ClusterClient] as Call
      const confirmedCall: Call = async (request: { more?: boolean; dryRun?: boolean }, options) => {
        // The first parts of an upload change nothing.
        if (!request.more && !request.dryRun) await confirm(method, call, request)
        return await call(request, options)
      }
      return [method.localName, confirmedCall]
    })
  return { ...client, ...Object.fromEntries(calls) }
}

/** Asks in the terminal whether to continue. Ctrl-C and Ctrl-D mean no. */
export async function askToContinue(): Promise<boolean> {
  return /^y(es)?$/i.test((await askInTerminal('Continue? [y/N] ').catch(() => '')).trim())
}
