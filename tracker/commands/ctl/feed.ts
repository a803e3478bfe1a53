// Implements `skep ctl passkeys feed`, which prints the transfer feed for a site's database. Each line
// carries the cursor that resumes after it, so a consumer can store the cursor together with the line's
// amounts.

import { setTimeout as sleep } from 'node:timers/promises'
import { ExitError } from '@skep/runtime/command.ts'
import { TEMPORARY } from '@skep/runtime/exit-codes.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatSize } from '@skep/wire/format.ts'
import type { PasskeyTransfer } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { CtlContext } from './subcommand.ts'

/** Time between two requests of `--follow` while there are no new transfers. */
const POLL_INTERVAL_MS = 1000

export const FEED_OPTIONS = [
  [
    '--cursor <cursor>',
    'For feed: resume after the line with this cursor. Default: the oldest retained line.',
  ],
  ['--follow', 'For feed: keep printing new transfers.'],
] as const

export async function printTransferFeed(context: CtlContext): Promise<void> {
  const { client, json, options, print, printToStderr } = context
  let cursor = String(options.cursor ?? '')
  for (let hasPrinted = false, problem = ''; ; ) {
    const { transfers, nextCursor, unreachableShards } = await client.readTransfers({ cursor })
    cursor = nextCursor
    const previous = problem
    problem = unreachableShards.map((shard) => `cannot read the transfers of shard ${shard}; `).join('')
    if (options.follow === true && problem !== previous)
      printToStderr(problem === '' ? 'all shards respond again' : `${problem}retrying`)
    if (transfers.length > 0) {
      print(transfers.map(json ? formatJsonLine : formatTextLine).join('\n'))
      hasPrinted = true
    } else if (options.follow === true) await sleep(POLL_INTERVAL_MS)
    else {
      if (problem !== '') throw new ExitError(`${problem}resume later with --cursor ${cursor}`, TEMPORARY)
      if (!json && !hasPrinted) printToStderr(`no new transfers; resume with --cursor ${cursor}`)
      return
    }
  }
}

function formatJsonLine(transfer: PasskeyTransfer): string {
  return JSON.stringify({
    cursor: transfer.cursor,
    name: transfer.name,
    infoHash: transfer.infoHash.toHex(),
    uploadedBytes: Number(transfer.uploadedBytes),
    downloadedBytes: Number(transfer.downloadedBytes),
    completed: transfer.completed,
    seedSeconds: transfer.seedSeconds,
  })
}

function formatTextLine(transfer: PasskeyTransfer): string {
  return [
    transfer.cursor,
    sanitizeForTerminal(transfer.name),
    transfer.infoHash.toHex(),
    `up ${formatSize(transfer.uploadedBytes)}`,
    `down ${formatSize(transfer.downloadedBytes)}`,
    `seeded ${transfer.seedSeconds} s`,
    ...(transfer.completed ? ['completed'] : []),
  ].join('  ')
}
