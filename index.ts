// The library that `import 'skep'` loads (docs/reference/library.md). Importing it has no side effects.

export { SkepError, type SkepErrorCode } from '@skep/runtime/library-error.ts'
export { type AgentClient, connectAgent } from './agent/commands/connection.ts'
export {
  type AddOptions,
  Agent,
  type AgentOptions,
  type Share,
  type ShareOptions,
} from './agent/library/agent.ts'
export type { Torrent, TorrentFile, TorrentStatus } from './agent/library/torrent.ts'
export {
  connectTracker,
  type RunningTracker,
  startTracker,
  type TrackerClient,
  type TrackerClientOptions,
  type TrackerOptions,
} from './tracker/library.ts'
