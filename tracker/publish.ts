// skep publish FILE.torrent...: tells a tracker by typed calls what torrents are, and who seeds them; prints
// what stands now, and a magnet link. Refuses: to change what somebody else has published, unless told to.

import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { Code } from '@connectrpc/connect'
import { newCommand, UsageError, wholeNumber } from '@skep/cli/command.ts'
import { complain, fileFault } from '@skep/cli/complain.ts'
import { FAILURE, OK } from '@skep/cli/exit-codes.ts'
import { ticketOf } from '@skep/wire/announce-url.ts'
import { METAINFO_LIMITS } from '@skep/wire/contents.ts'
import { magnetLink } from '@skep/wire/magnet.ts'
import { type Metainfo, readMetainfo, swarmHashes } from '@skep/wire/metainfo.ts'
import type { PublishResponse } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { announceUrls } from './client/announce-urls.ts'
import { addGiven, type Given, givenOf, servedWith } from './client/given.ts'
import { agrees, publishedText, publishRequest } from './client/publication.ts'
import { CallError, Service } from './client/service.ts'
import { swarmJson } from './client/swarm.ts'

/** Where BitTorrent clients take connections unless they are told otherwise. */
const USUAL_PORT = 6881
const FILES_MOST = 10_000

/** Words that may follow the command: for completion. */
export const PUBLISH_WORDS = [
  '--http',
  '--port',
  '--ticket',
  '--replace',
  '--json',
  '--token-file',
  '--data-dir',
]

type Options = {
  readonly port: number
  readonly ticket: string
  readonly replace?: true
  readonly json?: true
}
type Outcome = { readonly exitCode: number; readonly json: readonly object[] }

export async function publishCommand(args: string[]): Promise<number> {
  const command = addGiven(
    newCommand('skep publish', 'Tell a tracker what torrents are, and who seeds them.'),
  )
    .argument('<file.torrent...>', 'files of version 1, 2 or both')
    .option(
      '--port <port>',
      'Of the client that seeds them, at the address that this comes from.',
      wholeNumber(1, 65_535),
      USUAL_PORT,
    )
    .option(
      '--ticket <ticket>',
      'Of a private tracker: yours, or the announce URL that has it.',
      (text) => ticketOf(text) ?? text,
      '',
    )
    .option('--replace', "Change what somebody else has published: needs the cluster's network key.")
    .option('--json', 'Print JSON instead of sentences.')
  command.parse(args, { from: 'user' })
  const options = command.opts<Options>()
  if (command.args.length > FILES_MOST) throw new UsageError(`at most ${FILES_MOST} files at once`)
  const outcomes: Outcome[] = []
  try {
    const publisher = await openPublisher(givenOf(command, process.env), options)
    for (const path of command.args) outcomes.push(await publishFile(publisher, path, options))
    if (outcomes.some(({ exitCode }) => exitCode === OK)) sayWhere(publisher.urls)
  } catch (error) {
    if (!(error instanceof CallError)) throw error
    complain(error.message)
    return error.exitCode
  }
  if (options.json)
    process.stdout.write(
      `${JSON.stringify(
        outcomes.flatMap(({ json }) => json),
        null,
        2,
      )}\n`,
    )
  return outcomes.find(({ exitCode }) => exitCode !== OK)?.exitCode ?? OK
}

/** A link that nobody else can follow looks as good as any other. */
function sayWhere(urls: readonly string[]): void {
  if (urls.every((url) => /^(localhost|127\..*|\[::1\])$/.test(new URL(url).hostname)))
    complain(
      'the magnet link leads to this machine: --http HOST:PORT with the name that others know the tracker by makes one for them',
    )
}

/** Publishes one swarm. Rejects: CallError. */
type Publish = (
  said: ReturnType<typeof publishRequest> & { readonly ticket: string },
) => Promise<PublishResponse>
type Publisher = { readonly publish: Publish; readonly urls: readonly string[] }

async function openPublisher(given: Given, { replace }: Options): Promise<Publisher> {
  const urls = await announceUrls(given.urls)
  if (replace === true) {
    const service = await servedWith(given, 'control')
    return { urls, publish: (said) => service.ask((client) => client.publish(said)) }
  }
  const service = new Service(given)
  return {
    urls,
    publish: (said) =>
      service
        .ask((client) => client.publish(said))
        .catch((error: unknown) => {
          if (!(error instanceof CallError) || !TOKEN_HELPS.includes(error.code)) throw error
          return publishUnlessKnown(given, said, error)
        }),
  }
}

/** The cluster lets only holders of its token publish, or this address has had its share. */
const TOKEN_HELPS: readonly Code[] = [Code.Unauthenticated, Code.ResourceExhausted]

/** With the token, which would replace what stands: looks first, and leaves that alone. */
async function publishUnlessKnown(
  given: Given,
  said: Parameters<Publish>[0],
  refusal: CallError,
): Promise<PublishResponse> {
  const service = await servedWith(given, 'control').catch((error: unknown) => {
    if (!(error instanceof CallError)) throw error
    throw new CallError(`${refusal.message}; ${error.message}`, refusal.exitCode, refusal.code)
  })
  const filter = Buffer.from(said.infoHash).toString('hex')
  const { swarms } = await service.ask((client) => client.listSwarms({ filter }))
  const stands = swarms.find(({ infoHash }) => Buffer.from(infoHash).equals(said.infoHash))?.publication
  if (stands !== undefined && !agrees(said, stands))
    throw new CallError(
      `somebody else has published it, as ${JSON.stringify(stands.name)}; --replace changes that`,
      FAILURE,
      Code.AlreadyExists,
    )
  return await service.ask((client) => client.publish(said))
}

/** A hybrid torrent has two swarms: both are published. */
async function publishFile(
  { publish, urls }: Publisher,
  file: string,
  { port, ticket, json }: Options,
): Promise<Outcome> {
  const told: object[] = []
  const lines: string[] = []
  try {
    const metainfo = await readTorrent(file)
    const { infoHashV1, infoHashV2, name, sizeBytes } = metainfo
    const magnet = magnetLink({ infoHashV1, infoHashV2, name, sizeBytes, trackers: urls })
    for (const infoHash of swarmHashes(metainfo)) {
      const said = { ...publishRequest(metainfo, infoHash, port), ticket }
      const answer = await publish(said)
      const asSaid = agrees(said, answer.publication!)
      told.push({ file, ...swarmJson({ ...answer, infoHash }), known: answer.known, asSaid, magnet })
      const { what, swarm, seeder } = publishedText(said, answer)
      for (const line of [what, seeder, swarm]) if (!lines.includes(line)) lines.push(line)
    }
    if (json !== true) process.stdout.write(`${lines.join('\n')}\n  ${magnet}\n`)
    if (metainfo.tiers.length === 0)
      complain(
        `${file} names no tracker: who has the file alone, without the magnet link, does not ask this one`,
      )
    return { exitCode: OK, json: told }
  } catch (error) {
    if (!(error instanceof CallError)) throw error
    complain(`${file}: ${error.message}`)
    return { exitCode: error.exitCode, json: [...told, { file, error: error.message }] }
  }
}

/** Rejects: CallError. */
async function readTorrent(path: string): Promise<Metainfo> {
  const refused = (why: string): CallError => new CallError(why, FAILURE, Code.InvalidArgument)
  // A pipe is taken, too; of what is too long one byte more than may be is read.
  const bytes = await Array.fromAsync(createReadStream(path, { end: METAINFO_LIMITS.bytes }))
    .then((chunks) => Buffer.concat(chunks))
    .catch((error: unknown) => {
      throw refused(fileFault(error))
    })
  const read = readMetainfo(bytes, (name, content) => createHash(name).update(content).digest())
  if (!read.ok) throw refused(`invalid .torrent file: ${read.reason}`)
  return read.metainfo
}
