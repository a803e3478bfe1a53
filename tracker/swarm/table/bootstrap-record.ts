// The schema of the bootstrap record, which is a cluster's first entry. It holds everything that the state
// machine depends on. The table imports only its type, so that the UDP workers do not load the validator.

import { arrayOfLength, count, integer, type Message, text, word } from '@skep/wire/json.ts'
import { validateSettings } from '@skep/wire/tracker/settings.ts'
import * as v from 'valibot'
import { tableLimitsSchema } from './limits.ts'
import type { Settings } from './settings.ts'

export const bootstrapRecordSchema = v.object({
  clusterId: v.pipe(text, v.regex(/^[0-9a-f]{32}$/)),
  /** Secret key of the hash tables: four random words. */
  hashKey: arrayOfLength(word, 4),
  /** Initial key for connection IDs: two random words. */
  idKey: v.tuple([word, word]),
  limits: tableLimitsSchema,
  settings: v.custom<Settings>((value) => validateSettings(Object(value)) === null),
  /** The cluster version at bootstrap. */
  clusterVersion: integer(1, 255),
  /** The number of the shard, if the cluster was bootstrapped to join another. */
  shard: v.exactOptional(count),
  /**
   * The `--memory` in MiB to which the table has grown since. It is only in the copies that replicas store
   * and send, so that a replica with less fails before it starts or joins.
   */
  grownMiB: v.exactOptional(count),
})

export type BootstrapRecord = Message<typeof bootstrapRecordSchema>
