// Lists the objects below a prefix of an S3 bucket (ListObjectsV2), and signs requests (Signature Version 4).

import { parseXml, XmlElement } from '@rgrove/parse-xml'
import type { OriginOptions } from '@skep/wire/agent/origin.ts'
import { AwsV4Signer } from 'aws4fetch'
import { type OriginClient, OriginError } from './client.ts'
import { strongEtagOf } from './download.ts'
import { encodePath, type Listing } from './listing.ts'

function childrenOf({ children }: XmlElement, name: string): XmlElement[] {
  return children.filter((child): child is XmlElement => child instanceof XmlElement && child.name === name)
}

function textOf(element: XmlElement, name: string): string {
  return childrenOf(element, name)[0]?.text ?? ''
}

/** `repository` is `s3://BUCKET[/PREFIX]`. The prefix is a folder, whether or not it ends with `/`. */
export function listBucket(
  client: OriginClient,
  repository: string,
  { endpoint, region = 'us-east-1', accessKey }: OriginOptions,
): Listing {
  const [, bucket, folder] = /^s3:\/\/([^/]+)\/?(.*?)\/?$/.exec(repository)!
  const prefix = folder && `${folder}/`
  // A URL would lose these segments, and name another object.
  if (/\/\.\.?\//.test(`/${prefix}`))
    throw new OriginError('InvalidSource', `cannot fetch ${repository}: the prefix has a segment . or ..`)
  // Amazon's certificate does not cover a bucket with a dot as a host name.
  const base =
    endpoint === undefined && !bucket!.includes('.')
      ? `https://${bucket}.s3.${region}.amazonaws.com`
      : `${endpoint?.replace(/\/+$/, '') ?? `https://s3.${region}.amazonaws.com`}/${bucket}`
  // A signature in the query does not follow a redirect, unlike a session token in a header.
  if (accessKey !== undefined)
    client.sign = async (url) => {
      const signer = new AwsV4Signer({
        ...accessKey,
        sessionToken: accessKey.sessionToken!,
        url,
        region,
        service: 's3',
        signQuery: true,
      })
      // S3 servers disagree on whether `+` in a query is a space.
      return (await signer.sign()).url.href.replaceAll('+', '%20')
    }
  async function* files(): Listing['files'] {
    for (let token = ''; ; ) {
      const after = token && `&continuation-token=${encodeURIComponent(token)}`
      const response = await client.getPage(
        `${base}/?list-type=2&prefix=${encodeURIComponent(prefix!)}${after}`,
      )
      const page = parseXml(await response.text()).root
      if (page?.name !== 'ListBucketResult') throw new Error('it is no ListBucketResult')
      for (const object of childrenOf(page, 'Contents')) {
        const key = textOf(object, 'Key')
        // A key that ends with `/` only marks a folder.
        if (key.startsWith(prefix!) && !key.endsWith('/'))
          yield {
            url: `${base}/${encodePath(key)}`,
            path: key.slice(prefix!.length),
            sizeBytes: Number(textOf(object, 'Size') || Number.NaN),
            etag: strongEtagOf(textOf(object, 'ETag')),
          }
      }
      if (textOf(page, 'IsTruncated') !== 'true') return
      token = textOf(page, 'NextContinuationToken')
      if (token === '') throw new Error('it does not say how to continue')
    }
  }
  return { files: files() }
}
