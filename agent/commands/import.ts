// `skep agent import`. It reads another client's profile with the user's permissions, and sends each torrent
// to the agent. A torrent that fails does not stop the others, and a second run imports only what is missing.

import { once } from 'node:events'
import { connect } from 'node:net'
import { isAbsolute, join, relative, resolve } from 'node:path'
import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { FAILURE, OK } from '@skep/runtime/exit-codes.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import type { AgentRow } from '@skep/wire/agent/control.ts'
import { labelListSchema, MAX_LABELS_PER_TORRENT, portSchema } from '@skep/wire/agent/control-fields.ts'
import type { ImportedTorrent, ImportResult } from '@skep/wire/agent/import.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import * as v from 'valibot'
import { formatPercent } from './format.ts'
import { readQbittorrentProfile } from './import/qbittorrent.ts'
import { type Profile, ProfileError } from './import/saved-torrent.ts'
import { readTransmissionProfile } from './import/transmission.ts'
import type { CommandContext } from './subcommand.ts'

const CONNECT_TIMEOUT_MS = 2000

type PathMapper = (path: string) => string
type Failure = { readonly name: string; readonly error: string }

export async function runImportCommand(context: CommandContext, path: string): Promise<number> {
  const { client, json, options, print, printResult } = context
  const dryRun = options.dryRun === true
  const mapPath = createPathMapper(options.mapPath ?? [])
  const profile = readProfile(resolve(path))
  const { agent } = await client.request({ command: 'list' })
  const adapt = await createAdapter(context, profile, agent, mapPath)
  const [torrents, failed]: [ImportResult[], Failure[]] = [[], []]
  if (!dryRun) await importCategories(context, profile, agent, mapPath)
  for (const { name, read } of inImportOrder(profile))
    try {
      const { warning, ...torrent } = read()
      const result = await client.request({ command: 'import', torrent: adapt(torrent), dryRun })
      torrents.push(result)
      if (warning && !result.known) context.printToStderr(sanitizeForTerminal(`${name}: ${warning}`))
      if (!json && !result.known) print(sanitizeForTerminal(describeResult(result, dryRun)))
    } catch (error) {
      failed.push({ name, error: (error as Error).message })
    }
  if (json) printResult({ client: profile.clientName, dryRun, torrents, failed })
  else printSummary(context, profile, torrents, failed)
  return failed.length === 0 ? OK : FAILURE
}

function readProfile(path: string): Profile {
  let profile: Profile | null
  try {
    profile = readQbittorrentProfile(path) ?? readTransmissionProfile(path)
  } catch (error) {
    throw new ExitError(`cannot read the profile in ${path}: ${(error as Error).message}`)
  }
  if (profile !== null) return profile
  throw new UsageError(
    `found no readable profile in ${path}: name the directory that has qBittorrent's BT_backup or torrents.db, or Transmission's resume and torrents`,
  )
}

/** Parses the `--map-path` rules. The function that it returns applies the longest rule that matches. */
function createPathMapper(texts: readonly string[]): PathMapper {
  const rules = texts.map((text) => {
    const [, from, to] = /^(\/[^=]*)=(.+)$/.exec(text) ?? []
    if (from === undefined || to === undefined)
      throw new UsageError(`--map-path ${text}: expected FROM=TO, such as /downloads=/srv/downloads`)
    return { from, to: resolve(to) }
  })
  rules.sort((a, b) => b.from.length - a.from.length)
  return (path) => {
    if (!isAbsolute(path)) throw new ProfileError(`its saved directory "${path}" is not an absolute path`)
    const rule = rules.find(({ from }) => !/^\.\.(\/|$)/.test(relative(from, path)))
    return rule === undefined ? path : join(rule.to, relative(rule.from, path))
  }
}

/**
 * Returns the complete torrents first, so that no download takes over a file that one of them seeds. It keeps
 * no .torrent file in memory.
 */
function inImportOrder({ torrents }: Profile) {
  const described = torrents.map((entry) => {
    try {
      const { name, completedAt } = entry.read()
      return { ...entry, name, isComplete: completedAt !== null }
    } catch {
      // The import reads the torrent again and reports the error.
      return { ...entry, name: entry.id, isComplete: false }
    }
  })
  return described.sort((a, b) => Number(b.isComplete) - Number(a.isComplete))
}

/** Returns the function that applies the options to a saved torrent, and tells the user what it changes. */
async function createAdapter(
  { client, options, printToStderr }: CommandContext,
  { clientName, peerPort }: Profile,
  agent: AgentRow,
  mapPath: PathMapper,
): Promise<(torrent: ImportedTorrent) => ImportedTorrent> {
  const isRunning = peerPort !== null && peerPort !== agent.listenPort && (await acceptsConnections(peerPort))
  if (isRunning)
    printToStderr(
      `${clientName} seems to be running (port ${peerPort} is open), so unfinished downloads are imported paused. Stop it before you resume them`,
    )
  // The imported counters may already be past the goal, which would then remove torrents at once.
  const { seedingGoal, trackerGoals } = await client.request({ command: 'settings' })
  const removesAtGoal = [seedingGoal, ...Object.values(trackerGoals)].some(({ action }) =>
    action?.startsWith('remove'),
  )
  if (removesAtGoal)
    printToStderr('a seeding goal removes torrents; imported torrents get the action stop instead')
  return (torrent) => {
    const labels = torrent.labels
      .filter((label) => v.is(labelListSchema, [label]))
      .slice(0, MAX_LABELS_PER_TORRENT)
    const dropped = torrent.labels.filter((label) => !labels.includes(label))
    if (dropped.length > 0)
      printToStderr(
        sanitizeForTerminal(
          `${torrent.name}: labels left out (at most ${MAX_LABELS_PER_TORRENT}, of 50 characters without a comma): ${dropped.join('; ')}`,
        ),
      )
    const paused = torrent.paused || options.paused === true || (isRunning && torrent.completedAt === null)
    return {
      ...torrent,
      folder: mapPath(torrent.folder),
      searchFolders: torrent.searchFolders.map(mapPath),
      labels,
      paused,
      forced: torrent.forced && !paused,
      goal: removesAtGoal ? { ...torrent.goal, action: 'stop' } : torrent.goal,
    }
  }
}

async function acceptsConnections(port: number): Promise<boolean> {
  if (!v.is(portSchema, port)) return false
  const socket = connect({ host: '127.0.0.1', port, signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) })
  const isOpen = await once(socket, 'connect').then(
    () => true,
    () => false,
  )
  socket.destroy()
  return isOpen
}

/** Creates the categories that the agent lacks, and gives a directory to those that have none. */
async function importCategories(
  { client, printToStderr }: CommandContext,
  { folderByCategory }: Profile,
  { categories }: AgentRow,
  mapPath: PathMapper,
): Promise<void> {
  for (const [name, folder] of folderByCategory)
    try {
      if (categories.some((category) => category.name === name && category.folder !== null)) continue
      await client.request({ command: 'save-category', name, folder: folder && mapPath(folder) })
    } catch (error) {
      printToStderr(
        sanitizeForTerminal(
          `cannot import the directory of the category ${name}: ${(error as Error).message}`,
        ),
      )
    }
}

function describeResult({ name, folder, progress, bytesToHash }: ImportResult, dryRun: boolean): string {
  return `${dryRun ? 'would import' : 'imported'}: ${name} (${formatPercent(progress)} in ${folder}${bytesToHash > 0 ? `; ${formatSize(bytesToHash)} to hash` : ''})`
}

function printSummary(
  { options, print, printToStderr }: CommandContext,
  { clientName }: Profile,
  torrents: readonly ImportResult[],
  failed: readonly Failure[],
): void {
  for (const [error, group] of Map.groupBy(failed, (failure) => failure.error)) {
    const others = group.length > 1 ? ` and ${group.length - 1} more` : ''
    printToStderr(sanitizeForTerminal(`cannot import ${group[0]!.name}${others}: ${error}`))
  }
  const added = torrents.filter(({ known }) => !known)
  const bytesToHash = added.reduce((sum, result) => sum + result.bytesToHash, 0)
  print(
    `${options.dryRun ? 'would import' : 'imported'} ${formatCount(added.length, 'torrent')} from ${clientName}: ` +
      `${formatSize(bytesToHash)} to hash, ${torrents.length - added.length} already in the agent, ${failed.length} failed`,
  )
}
