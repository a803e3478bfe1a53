// The flags that `skep start` has in addition to those of `skep tracker`, for shell completion.

import { newCommand } from '@skep/runtime/command.ts'
import { type ExtraFlag, extraFlags } from '@skep/runtime/options/completion.ts'
import { addAgentFlags } from './agent.ts'
import { addReplicasFlag } from './cluster.ts'

export const startCommandExtraFlags = (): readonly ExtraFlag[] =>
  extraFlags(addAgentFlags(addReplicasFlag(newCommand('skep start', ''))))
