// Exchanges a projected service account token for a temporary access key (AssumeRoleWithWebIdentity of the
// AWS Security Token Service). This is one unsigned request, so it does not need the AWS SDK.

import { readFile } from 'node:fs/promises'
import type { HttpsProxy } from '@skep/runtime/https-proxy.ts'
import { childrenOf, DEFAULT_REGION, readResult, textOf } from '@skep/runtime/s3/protocol.ts'
import { sendWithRetries } from './requests.ts'

const DENIED_HINT = "check that the role trusts the cluster's service account"

export type Role = { readonly arn: string; readonly tokenFile: string }

/** Returns the STS that belongs to an S3 endpoint. Servers other than Amazon's have both at one address. */
export function stsEndpointOf(s3Endpoint: string | undefined, region = DEFAULT_REGION): string {
  return s3Endpoint === undefined || new URL(s3Endpoint).hostname.endsWith('.amazonaws.com')
    ? `https://sts.${region}.amazonaws.com`
    : s3Endpoint
}

/** Returns an access key for the role. It is valid for an hour, and no Job runs longer. */
export async function assumeRole({ arn, tokenFile }: Role, stsEndpoint: string, proxy: HttpsProxy) {
  try {
    const body = new URLSearchParams({
      Action: 'AssumeRoleWithWebIdentity',
      Version: '2011-06-15',
      RoleArn: arn,
      RoleSessionName: 'skep-backup',
      WebIdentityToken: (await readFile(tokenFile, 'utf8')).trim(),
    }).toString()
    const headers = { 'content-type': 'application/x-www-form-urlencoded' }
    const response = await sendWithRetries(
      { method: 'POST', url: stsEndpoint, headers, body },
      proxy,
      DENIED_HINT,
    )
    const root = await readResult(response, 'AssumeRoleWithWebIdentityResponse')
    const [key] = childrenOf(root, 'AssumeRoleWithWebIdentityResult').flatMap((result) =>
      childrenOf(result, 'Credentials'),
    )
    if (key === undefined) throw new Error('the response has no credentials')
    return {
      accessKeyId: textOf(key, 'AccessKeyId'),
      secretAccessKey: textOf(key, 'SecretAccessKey'),
      sessionToken: textOf(key, 'SessionToken'),
    }
  } catch (error) {
    throw new Error(`cannot assume the role ${arn}: ${(error as Error).message}`)
  }
}
