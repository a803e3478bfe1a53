// Addresses an S3 bucket, signs requests (Signature Version 4) and lists objects (ListObjectsV2). The caller
// sends the requests.

import { parseXml, XmlElement } from '@rgrove/parse-xml'
import { AwsV4Signer } from 'aws4fetch'

export const DEFAULT_REGION = 'us-east-1'

type TextResponse = Pick<Response, 'text'>
type AccessKey = { accessKeyId: string; secretAccessKey: string; sessionToken?: string | undefined }

/** Returns the URL of a bucket, without a final slash. The default endpoint is Amazon's. */
export function bucketUrlOf(bucket: string, endpoint?: string, region = DEFAULT_REGION): string {
  // Amazon's certificate does not cover a bucket with a dot as a host name.
  return endpoint === undefined && !bucket.includes('.')
    ? `https://${bucket}.s3.${region}.amazonaws.com`
    : `${endpoint?.replace(/\/+$/, '') ?? `https://s3.${region}.amazonaws.com`}/${bucket}`
}

/** Returns the URL with a signature in its query. Unlike a header, the query does not follow a redirect. */
export async function signUrl(
  request: { url: string; method?: string; headers?: Record<string, string> },
  accessKey: AccessKey,
  region = DEFAULT_REGION,
): Promise<string> {
  const signer = new AwsV4Signer({
    ...request,
    ...accessKey,
    sessionToken: accessKey.sessionToken!,
    region,
    service: 's3',
    signQuery: true,
  })
  // Garage checks the signature against the path as it is sent, so `(` and the like must be encoded.
  signer.url.pathname = signer.encodedPath
  // S3 servers disagree on whether `+` in a query is a space.
  return (await signer.sign()).url.href.replaceAll('+', '%20')
}

/** Yields the objects whose keys start with `prefix`. Throws if the listing is invalid. */
export async function* listObjects(
  bucketUrl: string,
  prefix: string,
  getPage: (url: string) => Promise<TextResponse>,
) {
  for (let token = ''; ; ) {
    const after = token && `&continuation-token=${encodeURIComponent(token)}`
    const url = `${bucketUrl}/?list-type=2&encoding-type=url&prefix=${encodeURIComponent(prefix)}${after}`
    const page = await readResult(await getPage(url), 'ListBucketResult')
    for (const object of childrenOf(page, 'Contents')) {
      let key = textOf(object, 'Key')
      // XML cannot hold every key. Some servers do not encode them, and some write a space as `+`.
      if (textOf(page, 'EncodingType') === 'url') key = decodeURIComponent(key.replaceAll('+', ' '))
      if (key.startsWith(prefix))
        yield {
          key,
          sizeBytes: Number(textOf(object, 'Size') || Number.NaN),
          etag: textOf(object, 'ETag'),
          modifiedAt: textOf(object, 'LastModified'),
        }
    }
    if (textOf(page, 'IsTruncated') !== 'true') return
    token = textOf(page, 'NextContinuationToken')
    if (token === '') throw new Error('it does not say how to continue')
  }
}

/** Returns the root element of a response. Throws if it has another name, as an error with status 200 has. */
export async function readResult(response: TextResponse, name: string): Promise<XmlElement> {
  // Servers send white space while they complete an upload.
  const { root } = parseXml((await response.text()).trimStart())
  // rclone omits the suffix when an upload starts.
  if (!root || (root.name !== name && `${root.name}Result` !== name))
    throw new Error(`the response is no ${name}`)
  return root
}

/** Returns the text of the first child element with this name, or '' if there is none. */
export function textOf(element: XmlElement, name: string): string {
  return childrenOf(element, name)[0]?.text ?? ''
}

export function childrenOf({ children }: XmlElement, name: string): XmlElement[] {
  return children.filter((child): child is XmlElement => child instanceof XmlElement && child.name === name)
}
