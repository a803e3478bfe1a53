// The listing of a repository, as hub.ts and s3.ts return it.

import type { OriginOptions } from '@skep/wire/agent/origin.ts'
import type { OriginFile } from './download.ts'

export type Listing = {
  /** Set for a Git repository. */
  readonly commit?: string
  /** True if the source names one file instead of a folder. */
  readonly isFile?: boolean
  readonly files: AsyncIterable<OriginFile> | OriginFile[]
}

/** `sha256` is the expected digest of a source that names one file. */
export type ListingOptions = OriginOptions & Pick<OriginFile, 'sha256'>
