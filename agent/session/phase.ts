// The states of a `TorrentHandle`, each with the data that exists only in that state.
//
//   stopped -> metadata -> checking -> running <-> dormant
//
// `stopped` can also lead to `checking`, or at startup to `dormant`. Waking passes through `checking`, which
// can end in `failed`. Pausing leads to `stopped`. See docs/decisions/0053-dormant-torrents.md.

import type { Problem } from '@skep/wire/agent/control.ts'
import type { DormantTorrent } from '../engine/dormant-torrent.ts'
import type { MetadataDownload } from '../engine/metadata-loop.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'

/** Paused, queued, or not started yet. */
export const STOPPED = { kind: 'stopped' } as const

/** Only the info-hash is known. `error` says why the received metadata is unusable. */
type Metadata = { readonly kind: 'metadata'; readonly download: MetadataDownload; error: Problem | null }

/** The files are being checked or moved. */
export type Checking = {
  readonly kind: 'checking'
  readonly aborter: AbortController
  /** From 0 to 1. */
  progress: number
  /** A metadata download or a dormant torrent keeps accepting peers until the check ends. */
  readonly previous: Phase
}

type Running = {
  readonly kind: 'running'
  readonly run: TorrentRun
  /** Bytes that the run had transferred when its counters were last saved. */
  savedTransferBytes: number
  /** How many more seconds the torrent must be idle before it becomes dormant. */
  secondsUntilDormant: number
}

/** Complete and announced, but closed until a peer or a stream needs it. */
type Dormant = {
  readonly kind: 'dormant'
  readonly listener: DormantTorrent
}

export type Failed = {
  readonly kind: 'failed'
  readonly error: Problem
  /** The missing or changed files that stopped the torrent, with fingerprints to detect their restoration. */
  readonly unavailableFiles?: {
    readonly paths: readonly string[]
    readonly fingerprintAtFailure: string
    lastFingerprint?: string
  }
}

export type Phase = typeof STOPPED | Metadata | Checking | Running | Dormant | Failed
