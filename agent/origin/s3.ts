// Finds an object of an S3 bucket, or lists those below a prefix (ListObjectsV2), and signs requests
// (Signature Version 4).

import { parseXml, XmlElement } from '@rgrove/parse-xml'
import { AwsV4Signer } from 'aws4fetch'
import { type OriginClient, OriginError } from './client.ts'
import { probe, strongEtagOf } from './download.ts'
import { encodePath, type Listing, type ListingOptions } from './listing.ts'

function childrenOf({ children }: XmlElement, name: string): XmlElement[] {
  return children.filter((child): child is XmlElement => child instanceof XmlElement && child.name === name)
}

function textOf(element: XmlElement, name: string): string {
  return childrenOf(element, name)[0]?.text ?? ''
}

/**
 * `repository` is `s3://BUCKET[/KEY]`. The key names a folder if it ends with `/`, or if no object with data
 * can be read under it.
 */
export async function listBucket(
  client: OriginClient,
  repository: string,
  { endpoint, region = 'us-east-1', accessKey, sha256 }: ListingOptions,
): Promise<Listing> {
  const [, bucket, key, name] = /^s3:\/\/([^/]+)\/?(.*?([^/]*))$/.exec(repository)!
  const prefix = name ? `${key}/` : key!
  // A URL would lose these segments, and name another object.
  if (/\/\.\.?\//.test(`/${prefix}`))
    throw new OriginError('InvalidSource', `cannot fetch ${repository}: the prefix has a segment . or ..`)
  // Amazon's certificate does not cover a bucket with a dot as a host name.
  const base =
    endpoint === undefined && !bucket!.includes('.')
      ? `https://${bucket}.s3.${region}.amazonaws.com`
      : `${endpoint?.replace(/\/+$/, '') ?? `https://s3.${region}.amazonaws.com`}/${bucket}`
  // A signature in the query does not follow a redirect, unlike a session token in a header.
  if (accessKey === undefined)
    client.deniedHint =
      "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, on Kubernetes in the Secret that credentialsSecretName names; a service account's role is not used"
  else
    client.sign = async (url) => {
      const signer = new AwsV4Signer({
        ...accessKey,
        sessionToken: accessKey.sessionToken!,
        url,
        region,
        service: 's3',
        signQuery: true,
      })
      // Garage checks the signature against the path as it is sent, so `(` and the like must be encoded.
      signer.url.pathname = signer.encodedPath
      // S3 servers disagree on whether `+` in a query is a space.
      return (await signer.sign()).url.href.replaceAll('+', '%20')
    }
  if (name) {
    // Unlike a listing, this needs only the permission to read the object.
    const file = { url: `${base}/${encodePath(key!)}`, path: name, sha256, isPinned: true }
    const object = await probe(client, file).catch((error: OriginError) => {
      if (error.status === undefined) throw error
    })
    if (object?.sizeBytes) return { files: [object], isFile: true }
  }
  async function* files() {
    for (let token = ''; ; ) {
      const after = token && `&continuation-token=${encodeURIComponent(token)}`
      const response = await client.getPage(
        `${base}/?list-type=2&encoding-type=url&prefix=${encodeURIComponent(prefix)}${after}`,
      )
      const page = parseXml(await response.text()).root
      if (page?.name !== 'ListBucketResult') throw new Error('it is no ListBucketResult')
      for (const object of childrenOf(page, 'Contents')) {
        let key = textOf(object, 'Key')
        // XML cannot hold every key. Some servers do not encode them, and some write a space as `+`.
        if (textOf(page, 'EncodingType') === 'url') key = decodeURIComponent(key.replaceAll('+', ' '))
        const sizeBytes = Number(textOf(object, 'Size') || Number.NaN)
        // An empty object whose key ends with `/` only marks a folder.
        if (key.startsWith(prefix) && (sizeBytes || !key.endsWith('/')))
          yield {
            url: `${base}/${encodePath(key)}`,
            path: key.slice(prefix.length),
            sizeBytes,
            etag: strongEtagOf(textOf(object, 'ETag')),
            isPinned: true,
            // This shows a change between two listings even without entity tags.
            modifiedAt: textOf(object, 'LastModified'),
          }
      }
      if (textOf(page, 'IsTruncated') !== 'true') return
      token = textOf(page, 'NextContinuationToken')
      if (token === '') throw new Error('it does not say how to continue')
    }
  }
  return { files: files() }
}
