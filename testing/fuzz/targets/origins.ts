// Fuzz targets for the sources of datasets, and for the listings of a Hub and of an S3 bucket.

import assert from 'node:assert/strict'
import type { IncomingMessage } from 'node:http'
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { newAddressPolicy } from '@skep/agent/network/address-policy.ts'
import { type Exchange, OriginClient, OriginError } from '@skep/agent/origin/client.ts'
import { listRepository, matchesPattern } from '@skep/agent/origin/repository.ts'
import type { Torrent } from '@skep/operator/api/types.ts'
import { findSourceError, httpSourceOf } from '@skep/operator/plan/torrents/source.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { datasetPayloadFields } from '@skep/wire/agent/datasets.ts'
import { repositorySchema } from '@skep/wire/agent/origin.ts'
import * as v from 'valibot'
import { mutateText } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const ENDPOINT = 'https://origin.example'
const MAX_REQUESTS = 20
const PATH_PARTS = ['a', 'b', 'é', '/', '/', '.', '..', '%2e', '%', '?', '#', '\\', ' ', '*', '.pad', '@']
const ODD_VALUES = [null, -1, 1.5, 1e300, '', '7', '../x', [], {}, { oid: 7 }, 'directory']
const CLIENT_OPTIONS = {
  addressPolicy: newAddressPolicy([]),
  userAgent: '',
  signal: new AbortController().signal,
}

function randomPath(random: Random): string {
  return Array.from({ length: 1 + random.below(4) }, () => random.pick(PATH_PARTS)).join('')
}

function sometimesMutate(random: Random, text: string): string {
  return random.below(4) === 0 ? mutateText(random, text, 4000) : text
}

type Page = { readonly body: string; readonly link?: string }

/** Responds with the pages in turn, and then repeats the last. */
class PageClient extends OriginClient {
  pages: Page[] = []
  requestsCount = 0
  foreignUrl = ''
  isBucket = false

  override async get<T>(url: string, { read }: Exchange<T>): Promise<T> {
    if (!url.startsWith(`${ENDPOINT}/`)) this.foreignUrl = url
    assert.ok(this.requestsCount < MAX_REQUESTS)
    if (this.isBucket && !url.includes('?'))
      throw new OriginError('OriginUnreachable', 'the key names no object', 404)
    const { body, link = '' } = this.pages[this.requestsCount++] ?? this.pages.at(-1)!
    const response = Object.assign(Readable.from([Buffer.from(body)]), { headers: { link } })
    return await read(response as unknown as IncomingMessage, () => {})
  }
}

/** A listing must end, and be rejected or give files that stay in their directory and have their own URL. */
function listingTarget(name: string, base: string, pagesFor: (random: Random, prefix: string) => Page[]) {
  return defineTarget(name, async (random, keep) => {
    const repository = random.below(4) === 0 ? sometimesMutate(random, base + randomPath(random)) : `${base}a`
    if (!v.is(repositorySchema, repository)) return
    using client = new PageClient(CLIENT_OPTIONS)
    client.isBucket = base.startsWith('s3:')
    client.pages = pagesFor(random, repository.slice(base.length))
    keep(JSON.stringify([repository, client.pages]))
    const { files } = await listRepository(client, repository, { endpoint: ENDPOINT }).catch((error) => {
      if (error instanceof OriginError) return { files: [] }
      throw error
    })
    assert.ok(client.requestsCount < MAX_REQUESTS, 'the listing does not end')
    assert.equal(client.foreignUrl, '', 'another server gets the token')
    for (const { url, path, sizeBytes, sha256, gitSha1 } of files) {
      assert.equal(posix.join('/root', path), `/root/${path}`)
      assert.ok(!files.some((other) => other.path.startsWith(`${path}/`)), 'a file is also a folder')
      assert.ok(Number.isSafeInteger(sizeBytes) && sizeBytes! >= 0)
      assert.equal(new URL(url).origin + new URL(url).pathname, url)
      assert.equal(repository.startsWith('hf:'), (sha256 ?? gitSha1) !== undefined)
    }
  })
}

function bucketPages(random: Random, prefix: string): Page[] {
  return Array.from({ length: 1 + random.below(2) }, () => {
    const objects = Array.from(
      { length: random.below(3) },
      () =>
        `<Contents><Key>${prefix}/${randomPath(random)}</Key><Size>${random.below(3)}</Size>` +
        '<ETag>&quot;1&#34;</ETag></Contents>',
    )
    const next = `<IsTruncated>${random.below(3) === 0}</IsTruncated><NextContinuationToken>${random.below(3)}`
    const encoding = random.pick(['', '<EncodingType>url</EncodingType>'])
    const body = `<ListBucketResult>${encoding}${objects.join('')}${next}</NextContinuationToken></ListBucketResult>`
    return { body: sometimesMutate(random, `<?xml version="1.0"?>${body}`) }
  })
}

function hubPages(random: Random): Page[] {
  const jsonOf = (value: unknown): string =>
    sometimesMutate(
      random,
      JSON.stringify(value, (_, one) =>
        random.below(30) === 0 ? structuredClone(random.pick(ODD_VALUES)) : one,
      ),
    )
  const entry = () => ({
    type: 'file',
    path: randomPath(random),
    size: random.below(3),
    ...(random.below(2) === 0 ? { oid: 'a'.repeat(40) } : { lfs: { oid: 'b'.repeat(64) } }),
  })
  const page = (): Page => ({
    body: jsonOf(Array.from({ length: random.below(3) }, entry)),
    link:
      random.below(3) === 0
        ? sometimesMutate(random, `<${ENDPOINT}/api/models/${random.below(2)}>; rel="next"`)
        : '',
  })
  return [{ body: jsonOf({ sha: 'c'.repeat(40) }) }, page(), page()]
}

export function originTargets(): FuzzTarget[] {
  return [
    listingTarget('origins: S3 listings', 's3://bucket/', bucketPages),
    listingTarget('origins: Hub listings', 'hf://owner/model@', hubPages),
    defineTarget('origins: URLs of a Torrent', (random, keep) => {
      const url = () =>
        `https://${sometimesMutate(random, `user:secret@origin.example/${randomPath(random)}`)}`
      const source = { urls: [url(), url()] }
      keep(JSON.stringify(source))
      // The agent must accept what the operator does.
      if (findSourceError(source) === null)
        v.parse(datasetPayloadFields.source, httpSourceOf({ spec: { source } } as unknown as Torrent, {}))
    }),
    defineTarget('origins: patterns', (random, keep) => {
      const [path, pattern] = [randomPath(random) + randomPath(random), randomPath(random)]
      keep(JSON.stringify([path, pattern]))
      const glob = pattern.replace(/\/$/, '/*').split('*').map(RegExp.escape)
      const expression = new RegExp(`^${glob.join('.*')}${glob.length === 1 ? '(/.*)?' : ''}$`)
      assert.equal(matchesPattern(path, pattern), expression.test(path))
    }),
  ]
}
