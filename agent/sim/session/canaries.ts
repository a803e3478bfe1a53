// Known bugs that the session simulator must find. Each replaces a step of the planner.

import type { Step } from '../../session/plan.ts'
import type { TorrentHandle } from '../../session/torrent-handle.ts'

type Canary = {
  readonly description: string
  /** The violation that reveals the bug. */
  readonly symptom: RegExp
  plant(step: Step, torrent: TorrentHandle): Step
}

/** Grants a claim without waiting for anything that `skips` names. */
function withBrokenClaims(skips: 'torrents' | 'latestClaims'): Canary['plant'] {
  return (step, { shared }) => {
    const ignored = Object.assign(new Map(), { set() {} })
    Reflect.set(shared.claims, skips, ignored)
    return step
  }
}

export const CANARIES = {
  'stops-to-move': {
    description: 'a torrent leaves the swarm to close its files',
    symptom: /but it has not stopped/,
    plant: (step) => (step === 'close files' ? 'stop' : step),
  },
  'moves-open-files': {
    description: 'a requested move does not wait for the files to close',
    symptom: /files that are in use/,
    plant: (step, { executor }) =>
      step === 'close files' && Reflect.get(executor, 'requests').length > 0 ? 'move' : step,
  },
  'ignores-unchecked-torrents': {
    description: 'a claim does not wait for the first check of a cross-seed',
    symptom: /takes .* from/,
    plant: withBrokenClaims('torrents'),
  },
  'claims-overlap': {
    description: 'two torrents move or delete a shared file at once',
    symptom: /is left behind|takes .* from/,
    plant: withBrokenClaims('latestClaims'),
  },
  'forgets-moves': {
    description: 'an interrupted move is not finished',
    symptom: /unfinished move/,
    plant: (step) => (step === 'finish move' ? 'open files' : step),
  },
  'runs-hook-early': {
    description: 'the completion hook runs in the incomplete directory',
    symptom: /before its final move/,
    plant: (step, { executor, record }) =>
      step === 'claim' && record.completionHookDue && executor.hook === null ? 'run hook' : step,
  },
  'never-sleeps': {
    description: 'an idle seed stays open',
    symptom: /stays awake/,
    plant: (step, { swarm }) => (step === 'sleep' && swarm.run ? 'wait' : step),
  },
} satisfies Record<string, Canary>

export type CanaryName = keyof typeof CANARIES
