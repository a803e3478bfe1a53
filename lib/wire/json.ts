// JSON messages between replicas and between shards. Each has one schema, from which its type is derived.
// A decoder accepts unknown fields, so a release can add optional ones during a rolling upgrade.

import * as v from 'valibot'

export type Immutable<T> = { readonly [K in keyof T]: unknown extends T[K] ? T[K] : Immutable<T[K]> }
/** The type of the messages that a schema accepts. */
export type Message<S extends v.GenericSchema> = Immutable<v.InferInput<S>>
/** The type of the values that a schema returns. */
export type Parsed<S extends v.GenericSchema> = Immutable<v.InferOutput<S>>

export const text = v.string()
export const flag = v.boolean()
export const count = integer(0, Number.MAX_SAFE_INTEGER)
/** A signed 32-bit word of the table. */
export const word = integer(-(2 ** 31), 2 ** 31 - 1)
export const hexInfoHash = v.pipe(text, v.regex(/^[0-9a-f]{40}$/))

/** Returns the schema of the integers from `min` to `max`, inclusive. */
export function integer(min: number, max: number) {
  return v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max))
}

/** Returns the schema of an array of exactly `length` items. */
export function arrayOfLength<S extends v.GenericSchema>(item: S, length: number) {
  return v.pipe(v.array(item), v.length(length))
}

/** Like `v.object`, but keeps unknown fields. It is for objects that a replica stores or passes on. */
export const relayedObject = v.looseObject as unknown as typeof v.object

export function encodeJson(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value))
}

/** Throws if the message is malformed. The error names the field, but not its value, which may be secret. */
export function decodeJson<S extends v.GenericSchema>(schema: S, bytes: Uint8Array): v.InferOutput<S> {
  let problem = 'it is not JSON'
  try {
    const json = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
    const { issues, output } = v.safeParse(schema, json, { abortEarly: true })
    if (issues === undefined) return output
    // A union has one issue for each of its options.
    const paths = new Set((issues[0].issues ?? issues).map((issue) => v.getDotPath(issue) ?? 'its content'))
    problem = `${[...paths].join(' or ')} is missing or invalid`
  } catch {
    // The parser's own error would quote the message.
  }
  throw new Error(`malformed message: ${problem}`)
}

/** Like `decodeJson`, but returns null if the message is malformed. */
export function tryDecodeJson<S extends v.GenericSchema>(
  schema: S,
  bytes: Uint8Array,
): v.InferOutput<S> | null {
  try {
    return decodeJson(schema, bytes)
  } catch {
    return null
  }
}
