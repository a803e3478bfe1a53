// The `skep agent add`, `publish` and `export` commands. The CLI passes .torrent files to the agent without
// parsing them.

import { createReadStream } from 'node:fs'
import { readFile, stat, writeFile } from 'node:fs/promises'
import { resolve } from 'node:path'
import type { Readable } from 'node:stream'
import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { FAILURE, IO, OK, USAGE } from '@skep/runtime/exit-codes.ts'
import { parseArgument, parseChoice } from '@skep/runtime/options/arguments.ts'
import { parseBytes } from '@skep/runtime/options/values.ts'
import { originalUmask } from '@skep/runtime/process-setup.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import type { AddResult, ExportResult, Fields, PublishResult } from '@skep/wire/agent/control.ts'
import { isOriginUrl, originOptionsFrom } from '@skep/wire/agent/origin.ts'
import { readInfoHash, sourceOfLink } from '@skep/wire/bittorrent/info-hash.ts'
import { isLink, linkLabel, splitLinks } from '@skep/wire/bittorrent/source-list.ts'
import { formatCount } from '@skep/wire/format.ts'
import { MAX_TORRENT_FILE_BYTES } from '@skep/wire/limits.ts'
import { readBody } from '../api/control/body.ts'
import { formatPublishReport } from './reachability.ts'
import { type AgentSubcommand, type CommandContext, findTorrent, resolvePathForAgent } from './subcommand.ts'
import { waitForTorrentsToFinish } from './watch.ts'

/** Delay before hashing progress is first printed, in milliseconds. */
const FIRST_PROGRESS_DELAY_MS = 1500

const WITH_PASSKEYS_OPTION = [
  '--with-passkeys',
  'Include all tracker URLs, web seeds and comments. Anyone who gets them can use your passkey.',
] as const

export const ADD_PUBLISH_EXPORT_COMMANDS: readonly AgentSubcommand[] = [
  {
    name: 'add',
    summary: 'Download torrents, then seed them.',
    args: [
      [
        '<magnet|file|url...>',
        'magnet links, info-hashes, URLs, .torrent or .magnet files; - is standard input',
      ],
    ],
    options: [
      ['--folder <folder>', "Download directory, on the agent's machine."],
      ['--tracker <url...>', 'Announce URL of an additional tracker.'],
      ['--label <label...>', 'Label to assign to the added torrents.'],
      [
        '--category <name>',
        "Category of the added torrents. Without --folder, they go to the category's directory.",
      ],
      ['--paused', 'Add the torrent without starting it.'],
      ['--choose', 'Download only the file list; continue with prioritize and resume.'],
      ['--sequential', 'Download pieces in order, for streaming.'],
      ['--overwrite', 'Overwrite existing files that differ. By default, they are kept.'],
      ['--wait', 'Show progress and exit when the download is complete.'],
    ],
    extraHelpText:
      'An argument or standard input can list several sources, one per line. A source that fails does not\n' +
      'stop the others; the exit code is that of the first failure. --json prints one line per source.',
    run: runAddCommand,
  },
  {
    name: 'publish',
    summary: 'Create a torrent from a file, directory, URL or repository, and seed it.',
    args: [
      [
        '<path|url>',
        "file or directory on the agent's machine, in --download-dir or a --share-dir; an HTTP(S) URL; " +
          'hf://OWNER/REPO[@REVISION]; or s3://BUCKET/KEY, an object or a folder',
      ],
    ],
    options: [
      ['--name <name>', 'Torrent name. Default: the name of the file or directory.'],
      ['--tracker <url...>', "Tracker to use instead of the agent's trackers."],
      ['--private', 'Create a private torrent: no DHT, PEX or LSD (BEP 27).'],
      ['--format <format>', 'v1 (default), v2 or hybrid. Transmission 3, aria2 and rtorrent need v1.'],
      ['--comment <text>', 'Comment to store in the .torrent file.'],
      ['--piece-length <size>', 'Piece size, such as 1MiB. Default: automatic.'],
      ['--include <pattern...>', 'Take only these files of a repository. * matches any text, including /.'],
      ['--exclude <pattern...>', 'Leave out these files of a repository.'],
      ['--sha256 <digest>', 'Expected SHA-256 digest of the URL or S3 object.'],
      [
        '--authorization-file <file>',
        'File with the Authorization header for the URL, such as "Bearer TOKEN".',
      ],
      WITH_PASSKEYS_OPTION,
    ],
    extraHelpText:
      'The agent downloads a URL to its --download-dir. The URL becomes a web seed of the torrent, unless it\n' +
      'has a query or needs credentials. For a repository, this command reads HF_TOKEN and HF_ENDPOINT, or\n' +
      'AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION and AWS_ENDPOINT_URL.',
    run: runPublishCommand,
  },
  {
    name: 'export',
    summary: 'Write a .torrent file and print the magnet link.',
    args: [
      ['<torrent>', 'info-hash, info-hash prefix or name'],
      ['[file]', 'output file (default: NAME.torrent); - is standard output'],
    ],
    options: [WITH_PASSKEYS_OPTION, ['--force', 'Overwrite a different file that has the same name.']],
    run: runExportCommand,
  },
]

type TorrentSource = Fields<'add'>['source']

/**
 * One link or .torrent file to add. `label` names it in errors. `source` is an error if the input cannot be
 * read.
 */
type AddInput = { readonly label: string; readonly source: TorrentSource | ExitError }

function invalidInput(label: string, reason: string): AddInput {
  return {
    label,
    source: new ExitError(reason, USAGE),
  }
}

/**
 * Yields the links and .torrent files that one argument of `add` names. Files are read one at a time, when
 * they are needed.
 */
async function* expandArgumentToInputs(arg: string): AsyncIterable<AddInput> {
  if (arg === '-') yield* readInputsFromStream('standard input', process.stdin, true)
  else if (/[\r\n]/.test(arg) || isLink(arg.trim().split(/\s/)[0]!)) yield* parseInputList('argument', arg)
  else yield* inputsFromLinkOrPath(arg)
}

async function* parseInputList(label: string, text: string): AsyncIterable<AddInput> {
  const entries = splitLinks(text)
  if (entries.length === 0) yield invalidInput(label, 'contains no magnet link, info-hash or URL')
  for (const entry of entries) yield* inputsFromLinkOrPath(entry)
}

async function* inputsFromLinkOrPath(entry: string): AsyncIterable<AddInput> {
  if (/^(magnet:|https?:\/\/)/i.test(entry)) {
    yield parseLinkInput(entry)
    return
  }
  const missing = await stat(entry).then(() => null, describeFileError)
  if (missing === null) yield* readInputsFromStream(entry, createReadStream(entry), false)
  else if (readInfoHash(entry) !== null) yield parseLinkInput(entry)
  else yield invalidInput(entry, `${missing}, and it is not a magnet link, info-hash or URL`)
}

function parseLinkInput(link: string): AddInput {
  return { label: linkLabel(link), source: sourceOfLink(link) }
}

/**
 * Reads a .torrent file, a .magnet file, or standard input, which holds a .torrent file or a list of links.
 */
async function* readInputsFromStream(
  label: string,
  stream: Readable,
  isStdin: boolean,
): AsyncIterable<AddInput> {
  const bytes = await readBody(stream, MAX_TORRENT_FILE_BYTES).catch(describeFileError)
  if (bytes === null)
    yield invalidInput(
      label,
      `too large for a .torrent file (more than ${MAX_TORRENT_FILE_BYTES / 2 ** 20} MiB); to create a torrent from it, use skep agent publish`,
    )
  else if (typeof bytes === 'string') yield invalidInput(label, bytes)
  else if (isStdin && !/^d\d+:/.test(bytes.toString('latin1', 0, 16)))
    yield* parseInputList(label, String(bytes))
  else if (/\.magnet$/i.test(label)) {
    const links = splitLinks(String(bytes))
    if (links.length === 0) yield invalidInput(label, 'contains no magnet link, info-hash or URL')
    yield* links.map((link) => ({ ...parseLinkInput(link), label: `${label}: ${linkLabel(link)}` }))
  } else yield { label, source: { kind: 'torrent', torrent: bytes.toString('base64') } }
}

/** Adds every given torrent, even after one has failed. The exit code is that of the first failure. */
async function runAddCommand(context: CommandContext, ...args: string[]): Promise<number> {
  const { json, print, printToStderr, options, interruptSignal } = context
  const added = new Set<string>()
  let code = OK
  for (const arg of args)
    for await (const { label, source } of expandArgumentToInputs(arg)) {
      if (interruptSignal.aborted) return FAILURE
      const result = source instanceof ExitError ? source : await sendAddRequest(context, source)
      if (result instanceof ExitError) {
        if (code === OK) code = result.exitCode
        printToStderr(`${sanitizeForTerminal(label)}: ${sanitizeForTerminal(result.message)}`)
        if (json) print(JSON.stringify({ source: label, error: result.message }))
        continue
      }
      const { infoHash, name, known, metadataAdded, existingFolder } = result
      const suffix = metadataAdded ? ' (metadata added to its magnet link)' : known ? ' (already added)' : ''
      added.add(infoHash)
      print(json ? JSON.stringify(result) : `${infoHash}  ${sanitizeForTerminal(name)}${suffix}`.trimEnd())
      if (existingFolder !== undefined)
        printToStderr(
          `${infoHash} stays in ${sanitizeForTerminal(existingFolder)}; to change its folder, use skep agent move`,
        )
    }
  const waitExitCode =
    options.wait === true && added.size > 0 ? await waitForTorrentsToFinish(context, [...added]) : OK
  return code === OK ? waitExitCode : code
}

async function sendAddRequest(
  context: CommandContext,
  source: TorrentSource,
): Promise<AddResult | ExitError> {
  const { folder, tracker, label, category, paused, choose, sequential, overwrite } = context.options
  return await context.client
    .request({
      command: 'add',
      source,
      start: paused === true ? 'paused' : choose === true ? 'metadata' : 'now',
      ...(folder === undefined ? {} : { folder: resolvePathForAgent(context, folder) }),
      trackers: tracker,
      labels: label,
      category,
      sequential: sequential === true,
      overwrite,
    })
    .catch((error: ExitError) => error)
}

async function runPublishCommand(context: CommandContext, path = ''): Promise<void> {
  const { client, json, printToStderr, options, printResult } = context
  const { name, tracker, format, comment, pieceLength, sha256, authorizationFile, include, exclude } = options
  const isUrl = isOriginUrl(path)
  const origin = /^(hf|s3):/.test(path) ? originOptionsFrom(path, (name) => process.env[name]) : {}
  const authorization =
    authorizationFile === undefined
      ? undefined
      : await readFile(authorizationFile, 'utf8').catch((error) => {
          throw new UsageError(`--authorization-file ${authorizationFile}: ${describeFileError(error)}`)
        })

  let lastReported = 0
  const startedAt = performance.now()
  const published = await client.request(
    {
      command: 'publish',
      path: isUrl ? path : resolvePathForAgent(context, path),
      sha256: sha256?.toLowerCase(),
      ...origin,
      authorization: authorization?.trim() ?? origin.authorization,
      include,
      exclude,
      private: options.private === true,
      name,
      trackers: tracker,
      version: parseChoice('--format', format, ['v1', 'v2', 'hybrid']),
      comment,
      pieceLengthBytes: parseArgument('--piece-length', pieceLength, {
        expected: 'a size such as 1MiB',
        parse: parseBytes,
      }),
      passkeys: options.withPasskeys === true,
    },
    (fraction) => {
      // Report progress in steps of 10%, which suits both logs and terminals.
      if (json || fraction < lastReported + 0.1 || performance.now() - startedAt < FIRST_PROGRESS_DELAY_MS)
        return
      lastReported = fraction
      printToStderr(`${isUrl ? 'progress' : 'hashed'} ${Math.floor(fraction * 100)} %`)
    },
  )
  reportOmittedPasskeyFields(context, published)
  for (const pattern of published.unusedPatterns ?? [])
    printToStderr(`The pattern ${pattern} matches no file of the repository.`)
  if (!json && published.commit) printToStderr(`The files are those of the commit ${published.commit}.`)
  if (!json) printToStderr(formatPublishReport(published).join('\n'))
  if (!json && published.audience === 'machine' && published.magnet.includes('&tr='))
    printToStderr('Another agent uses a tracker on this machine only if you name it: add LINK --tracker URL')
  printResult(published, `${published.infoHash}\n${published.magnet}\n${published.torrent}`)
}

function reportOmittedPasskeyFields(
  { printToStderr }: CommandContext,
  { omittedTrackersCount, omittedFields }: PublishResult | ExportResult,
): void {
  const parts = [
    ...(omittedTrackersCount > 0 ? [formatCount(omittedTrackersCount, 'tracker URL')] : []),
    ...omittedFields.map((field) => (field === 'url-list' ? 'web seeds' : `"${sanitizeForTerminal(field)}"`)),
  ]
  if (parts.length === 0) return
  printToStderr(`left out or shortened because they can contain your passkey: ${parts.join(', ')}`)
  printToStderr(
    'add --with-passkeys to include them, or let the recipient use their own URL with add --tracker',
  )
}

async function runExportCommand(context: CommandContext, arg = '', file?: string): Promise<void> {
  const { client, options, printResult } = context
  const { infoHash } = await findTorrent(context, arg)
  const passkeys = options.withPasskeys === true
  const exported = await client.request({ command: 'export', torrent: infoHash, passkeys })
  const { name, torrent, magnet } = exported
  reportOmittedPasskeyFields(context, exported)
  const bytes = Buffer.from(torrent, 'base64')
  if (file === '-') {
    process.stdout.write(bytes)
    return
  }
  const path = file ?? `${toSafeFileName(name)}.torrent`
  try {
    if (!passkeys) process.umask(originalUmask)
    await writeExportedTorrentFile(path, bytes, options.force === true)
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    const reasons = {
      EEXIST: 'a different file has this name; name another file, or overwrite it with --force',
      ENOENT: 'no such directory',
    }[code ?? '']
    throw new ExitError(`${path}: ${reasons ?? describeFileError(error)}`, IO)
  }
  printResult({ ...exported, infoHash, torrent: resolve(path) }, `${path}\n${magnet}`)
}

/** Writes an exported .torrent file. Without `force`, rejects with `EEXIST` if `path` is a different file. */
async function writeExportedTorrentFile(path: string, bytes: Buffer, force: boolean): Promise<void> {
  const existing = await stat(path).catch(() => null)
  if (existing?.isFile() && existing.size === bytes.length && bytes.equals(await readFile(path))) return
  const isStream = existing !== null && (existing.isFIFO() || existing.isCharacterDevice())
  await writeFile(path, bytes, { flag: force || isStream ? 'w' : 'wx' })
}

/** Converts an untrusted torrent name into a safe file name. */
function toSafeFileName(name: string): string {
  return (
    sanitizeForTerminal(name)
      .replaceAll(/[/\\:*?"<>|\ufffd]/g, '_')
      .replace(/^\.+/, '_')
      .slice(0, 80) || 'torrent'
  )
}
