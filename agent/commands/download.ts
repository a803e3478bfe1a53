// `skep download`: downloads one torrent in the foreground. Until it is complete, its resume data is in a
// hidden directory beside the files.

import { existsSync } from 'node:fs'
import { access, constants, rm } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { type Command, ExitError, newCommand, UsageError } from '@skep/runtime/command.ts'
import { UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { durationBetween, parseArgumentOrNone } from '@skep/runtime/options/arguments.ts'
import { formatMilliseconds } from '@skep/runtime/options/values.ts'
import { appendValue } from '@skep/runtime/subcommand.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatColumns } from '@skep/runtime/terminal/table.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import { Agent, type AgentOptions } from '../library/agent.ts'
import { loadSource } from '../library/source.ts'
import type { FileFilter, Torrent, TorrentFile } from '../library/torrent.ts'
import { makeFolder } from '../storage/fs/state-files.ts'
import { conflictChoiceOf } from '../storage/ownership/inspect.ts'
import {
  addNetworkFlags,
  agentOptionsOf,
  runInForeground,
  type StatusLine,
  seedUntilStopped,
} from './foreground.ts'
import { formatProgressLine } from './format.ts'

const MAX_DETAIL_LINES = 10
const TIMEOUT = durationBetween(1000, 20 * 86_400_000, '30s or 2h')

export function newDownloadCommand() {
  return addNetworkFlags(
    newCommand('skep download', 'Download and verify a torrent. Run the same command again to resume.')
      .argument('<source>', 'magnet link (in quotes), info-hash, .torrent file or its URL')
      .option('-o, --output <folder>', 'Directory that receives the file or folder.', '.')
      .option('--list', 'List the files, and download nothing.')
      .option(
        '--select <file>',
        'File to download: a number from --list, a path, a directory or a pattern such as "*.jpg". Can be repeated.',
        appendValue,
      )
      .option('--overwrite', 'Repair existing files that differ in place.')
      .option('--keep-both', 'Leave files that differ as they are, and continue on numbered copies.')
      .option('--seed', 'Keep seeding after the download, until Ctrl-C.')
      .option('--timeout <duration>', 'Give up when no data has arrived for this long, or none.', '5m'),
  ).addHelpText(
    'after',
    '\nExit codes: 0 complete, 64 invalid link or option, 66 no such path, 69 no peers or no data until the\n' +
      'timeout, 74 disk error or already running, 75 disk full, 77 no permission, 130 interrupted.',
  )
}

export async function downloadCommand(args: string[]): Promise<number> {
  const command = newDownloadCommand().parse(args, { from: 'user' })
  return await runInForeground(command, (line, signal) => download(command, line, signal))
}

async function download(command: Command, line: StatusLine, interrupted: AbortSignal): Promise<void> {
  const { output: dir, list, select: patterns, seed, timeout, json } = command.opts()
  const timeoutMs = parseArgumentOrNone('--timeout', timeout, TIMEOUT)
  const options = agentOptionsOf(command)
  const { source, infoHash } = await identify(command.args[0]!, options, interrupted)
  const dataDir = join(dir, `.skep-${infoHash}`)
  const isResuming = existsSync(dataDir)
  const removeState = () => rm(dataDir, { recursive: true, force: true })
  if (!list) await makeFolder(dir).then(() => access(dir, constants.W_OK))
  const agent = await Agent.start(list ? options : { ...options, dataDir }).catch(async (error) => {
    if (!isResuming && error.code !== 'data-dir-in-use') await removeState()
    throw error
  })
  let [torrent, isComplete] = [null as Torrent | null, false]
  try {
    torrent = await agent.add(
      source,
      list
        ? { select: () => false }
        : { dir, select: patterns && filterOf(patterns), onConflict: conflictChoiceOf(command.opts()) },
    )
    torrent.on('progress', (status) =>
      line.show(
        status.path === null
          ? `Looking for peers that have the torrent: ${status.peers} connected`
          : formatProgressLine(status),
      ),
    )
    const signal = AbortSignal.any([
      interrupted,
      ...(timeoutMs ? [abortWhenStalled(torrent, timeoutMs)] : []),
    ])
    const files = await torrent.files({ signal })
    if (list) return printResult(line, json ? files.map(describeFile) : formatFileList(files))
    const unmatched = patterns?.find((pattern: string) => !files.some(filterOf([pattern])))
    if (unmatched !== undefined) throw new UsageError(`--select ${unmatched}: no file matches; see --list`)
    const { name, path, sizeBytes } = await torrent.done({ signal })
    // An earlier run may have begun files that are not selected now. Only the state can finish them in place.
    const isPartial = (file: TorrentFile) =>
      file.progress < 1 && existsSync(join(dir, file.savedAs ?? join(name, file.path)))
    const all = await torrent.files()
    isComplete = !(isResuming && all.some(isPartial))
    torrent.removeAllListeners('progress')
    const selected = all.filter(({ priority }) => priority !== 'skip')
    line.print(
      ...selected.flatMap(formatOtherName).slice(0, MAX_DETAIL_LINES),
      `Downloaded and verified ${formatCount(selected.length, 'file')} (${formatSize(sizeBytes)})`,
    )
    printResult(
      line,
      json
        ? { infoHash, name, path, sizeBytes, files: selected.map(describeFile) }
        : sanitizeForTerminal(path!),
    )
    if (seed) await seedUntilStopped(torrent, line, interrupted)
  } finally {
    const keepsState = !isComplete && (isResuming || (torrent?.status.downloadedBytes ?? 0) > 0)
    // Removing the torrent also deletes the parts of skipped files that it has stored.
    if (!keepsState) await torrent?.remove()
    await agent.close()
    if (!keepsState && !list) await removeState()
    else if (!list) line.print('Some files are incomplete. To resume, download them to the same directory.')
  }
}

/** Reads the source before the agent starts, because the info-hash names the directory of the resume data. */
async function identify(text: string, options: AgentOptions, signal: AbortSignal) {
  const { infoHashV1, infoHashV2, link, file } = await loadSource(text, options, signal)
  return { source: link ?? file!.bytes, infoHash: (infoHashV1 ?? infoHashV2!).toHex() }
}

/** Returns a signal that aborts when the torrent has not advanced for `timeoutMs`. */
function abortWhenStalled(torrent: Torrent, timeoutMs: number): AbortSignal {
  const controller = new AbortController()
  const advanceOf = ({ state, progress, downloadedBytes } = torrent.status) =>
    `${state} ${progress} ${downloadedBytes}`
  let last = advanceOf()
  const timer = setTimeout(() => {
    const { state, peers } = torrent.status
    if (state === 'checking') return void timer.refresh()
    const problem = peers === 0 ? 'no peers' : `no data from ${formatCount(peers, 'peer')}`
    const advice = 'check that the sender is running and reachable, or raise --timeout'
    const trackers = torrent.trackers.flatMap(({ url, problem }) =>
      problem ? sanitizeForTerminal(`${url}: ${problem}`) : [],
    )
    const lines = [
      `${problem} for ${formatMilliseconds(timeoutMs)}; ${advice}`,
      ...trackers.slice(0, MAX_DETAIL_LINES),
    ]
    controller.abort(new ExitError(lines.join('\n'), UNAVAILABLE))
  }, timeoutMs).unref()
  torrent.on('progress', () => {
    if (last !== (last = advanceOf())) timer.refresh()
  })
  return controller.signal
}

/** A pattern without a slash also matches the name of a file in any directory. */
function filterOf(patterns: readonly string[]): FileFilter {
  return ({ file, path }) =>
    patterns.some(
      (pattern) =>
        pattern === String(file) ||
        `${path}/`.startsWith(`${pattern.replace(/\/$/, '')}/`) ||
        posix.matchesGlob(pattern.includes('/') ? path : posix.basename(path), pattern),
    )
}

function describeFile({ file, path, sizeBytes, savedAs }: TorrentFile) {
  return { file, path, sizeBytes, savedAs }
}

function formatFileList(files: readonly TorrentFile[]): string {
  return formatColumns(
    files.map(({ file, path, sizeBytes }) => [
      String(file),
      formatSize(sizeBytes),
      sanitizeForTerminal(path),
    ]),
  )
}

/** Reports a file whose name was taken by other data, or is not allowed on this file system. */
function formatOtherName({ path, savedAs }: TorrentFile): string[] {
  return savedAs === undefined ? [] : [sanitizeForTerminal(`${path} is saved as ${savedAs}`)]
}

function printResult(line: StatusLine, result: string | object): void {
  line.print()
  process.stdout.write(`${typeof result === 'string' ? result.trimEnd() : JSON.stringify(result)}\n`)
}
