// Lists, uploads, downloads and deletes the objects in a folder of an S3 bucket. A file is transferred in
// parts, so its size does not affect the memory use, and a broken connection repeats only one part.

import { hash } from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import { open, writeFile } from 'node:fs/promises'
import http from 'node:http'
import https from 'node:https'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { describeRefusal, isBusyStatus } from '@skep/runtime/s3/errors.ts'
import { bucketUrlOf, listObjects, readResult, signUrl, textOf } from '@skep/runtime/s3/protocol.ts'
import { trustCaFile } from '@skep/runtime/tls/trust.ts'
import { encodePath, endpointSchema, originOptionsFrom } from '@skep/wire/agent/origin.ts'
import * as v from 'valibot'

/** S3 allows 10,000 parts, so a file can have 78 GiB. */
const PART_BYTES = 8 << 20
const REQUEST_TIMEOUT_MS = 120_000
const RETRY_DELAYS_MS = [500, 2000, 8000]
const DENIED_HINT = 'check the access key and its permissions'

export type Bucket = Awaited<ReturnType<typeof openBucket>>

/**
 * Opens `s3://BUCKET[/FOLDER]` with the entries of a mounted Secret. Names are relative to the folder. No
 * error contains credentials.
 */
export async function openBucket(location: string, secretFolder: string, endpoint?: string) {
  const readEntry = (name: string) =>
    existsSync(join(secretFolder, name)) ? readFileSync(join(secretFolder, name), 'utf8') : undefined
  const { accessKey, region, endpoint: endpointOfSecret } = originOptionsFrom(location, readEntry)
  if (!accessKey?.secretAccessKey)
    throw new Error(
      `cannot open ${location}: the Secret that credentialsSecretName names must exist, with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
    )
  if (readEntry('ca.crt')) await trustCaFile(join(secretFolder, 'ca.crt'))
  const [bucket, ...folders] = location.slice('s3://'.length).split('/').filter(Boolean)
  const prefix = folders.map((folder) => `${folder}/`).join('')
  const bucketUrl = bucketUrlOf(
    bucket!,
    v.parse(v.optional(endpointSchema), endpoint ?? endpointOfSecret),
    region,
  )
  const urlOf = (name: string): string => `${bucketUrl}/${encodePath(prefix + name)}`

  /** Returns a successful response. Repeats the request during an outage. */
  const send = async (method: string, url: string, headers = {}, body?: Buffer | string) => {
    for (let attempt = 0; ; attempt++) {
      let failure: string
      let isFinal = attempt === RETRY_DELAYS_MS.length
      try {
        const signedUrl = await signUrl({ url, method, headers }, accessKey, region)
        const response = await exchange(signedUrl, { method, headers }, body)
        if (response.status < 300) return response
        failure = describeRefusal(response.status, response.headers, await response.text(), DENIED_HINT)
        isFinal ||= !isBusyStatus(response.status)
      } catch (error) {
        // The message can quote the signed URL.
        const { name, code = name } = error as NodeJS.ErrnoException
        failure = `${name === 'AbortError' ? 'timeout' : code}; check the endpoint and the network`
      }
      if (isFinal) throw new Error(`cannot ${method} ${url.split('?')[0]}: ${failure}`)
      await sleep(RETRY_DELAYS_MS[attempt])
    }
  }

  return {
    /** Returns the names below `folder` that match `pattern`. */
    async list(folder: string, pattern: RegExp): Promise<string[]> {
      const names: string[] = []
      for await (const { key } of listObjects(bucketUrl, prefix + folder, (url) => send('GET', url)))
        if (pattern.test(key)) names.push(key.slice(prefix.length))
      return names
    },

    /** Uploads a file. The object exists only once the server has all parts. */
    async upload(path: string, name: string): Promise<void> {
      const started = await readResult(
        await send('POST', `${urlOf(name)}?uploads`),
        'InitiateMultipartUploadResult',
      )
      const url = `${urlOf(name)}?uploadId=${encodeURIComponent(textOf(started, 'UploadId'))}`
      try {
        const parts: string[] = []
        await using file = await open(path)
        const buffer = Buffer.alloc(PART_BYTES)
        for (let number = 1; ; number++) {
          const bytes = buffer.subarray(0, (await file.read(buffer)).bytesRead)
          if (bytes.length === 0) break
          const digest = { 'content-md5': hash('md5', bytes, 'base64') }
          const { headers } = await send('PUT', `${url}&partNumber=${number}`, digest, bytes)
          parts.push(`<Part><PartNumber>${number}</PartNumber><ETag>${headers.etag}</ETag></Part>`)
        }
        const list = `<CompleteMultipartUpload>${parts.join('')}</CompleteMultipartUpload>`
        await readResult(await send('POST', url, {}, list), 'CompleteMultipartUploadResult')
      } catch (error) {
        // The server stores the parts until the upload is aborted.
        await send('DELETE', url).catch(() => {})
        throw error
      }
    },

    async download(name: string, path: string): Promise<void> {
      await using file = await open(path, 'w', 0o600)
      for (let at = 0, sizeBytes = 1; at < sizeBytes; at += PART_BYTES) {
        const response = await send('GET', urlOf(name), { range: `bytes=${at}-${at + PART_BYTES - 1}` })
        // A response without this header has the whole object.
        sizeBytes = Number(response.headers['content-range']?.split('/')[1] ?? 0)
        await writeFile(file, response.chunks)
      }
    },

    delete: (name: string) => send('DELETE', urlOf(name)),
  }
}

/** Sends one request, and reads the whole response. `fetch` would copy each part several times. */
async function exchange(url: string, options: http.RequestOptions, body?: Buffer | string) {
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
  const response = await new Promise<http.IncomingMessage>((resolve, reject) =>
    (url.startsWith('https:') ? https : http)
      .request(url, { ...options, signal }, resolve)
      .on('error', reject)
      .end(body),
  )
  const chunks: Buffer[] = await response.toArray()
  const text = async () => Buffer.concat(chunks).toString()
  return { status: response.statusCode!, headers: response.headers, chunks, text }
}
