// The hash function that the metainfo and Merkle code in lib/wire/ takes as a parameter.

import { hash as hashOnce } from 'node:crypto'
import type { Hash } from '@skep/wire/bittorrent/contents.ts'

export const hash: Hash = (name, bytes) => hashOnce(name, bytes, 'buffer')
