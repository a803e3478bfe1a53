// Protobuf messages and RPC errors inside the JSON messages between shards.

import { type DescMessage, fromJson } from '@bufbuild/protobuf'
import { Code } from '@connectrpc/connect'
import { text } from '@skep/wire/json.ts'
import * as v from 'valibot'

export const rpcErrorSchema = v.object({ code: v.enum(Code), message: text })

/** Returns a schema that decodes the JSON form of a protobuf message, and ignores unknown fields. */
export function protobufJson<D extends DescMessage>(descriptor: D) {
  return v.pipe(
    v.any(),
    v.rawTransform(({ dataset, addIssue, NEVER }) => {
      try {
        return fromJson(descriptor, dataset.value, { ignoreUnknownFields: true })
      } catch {
        addIssue()
        return NEVER
      }
    }),
  )
}
