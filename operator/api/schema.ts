// Building blocks for the valibot schemas of the custom resources. A field's schema is the only source of its
// TypeScript type, its entry in the CRD, its default and its validation.

import * as v from 'valibot'

type Schema = v.GenericSchema

/** Makes every property and array in `T` read-only. */
export type DeepReadonly<T> = T extends object ? { readonly [K in keyof T]: DeepReadonly<T[K]> } : T
/** The type of a value as stored in the API server. */
export type Stored<S extends Schema> = DeepReadonly<v.InferInput<S>>
/** The type of a value after `applyDefaults`. */
export type Resolved<S extends Schema> = DeepReadonly<v.InferOutput<S>>

/** A required field. `kubectl explain` and the CRD reference show the description. */
export const required = <S extends Schema>(schema: S, description: string): S =>
  v.pipe(schema, v.description(description)) as Schema as S

/** An optional field without a default. */
export const optional = <S extends Schema>(schema: S, description: string) =>
  v.exactOptional(required(schema, description))

/**
 * A field whose default the API server writes into the object. A scalar default is appended to the
 * description, unless the description already states it.
 */
export const withDefault = <S extends Schema>(schema: S, value: v.InferInput<S>, description: string) => {
  const isStated = typeof value === 'object' || description.includes('Defaults to')
  const text = isStated ? description : `${description} Defaults to ${value}.`
  return v.exactOptional(required(schema, text), value as NonNullable<v.InferInput<S>>)
}

/**
 * A field that stays unset in the stored object, and for which the operator assumes `value`. The default is a
 * function, which tells the CRD generator to omit it.
 */
export const withImplicitDefault = <S extends Schema>(
  schema: S,
  value: v.InferInput<S>,
  description: string,
) => v.exactOptional(required(schema, description), () => value as NonNullable<v.InferInput<S>>)

/** A CEL validation rule, which only the API server evaluates. */
type ValidationRule = {
  /** CEL expression. `self` is the field's value and `oldSelf` its previous value. */
  readonly rule: string
  readonly message: string
  /** Path that the error is reported for, relative to the field that has the rule. */
  readonly fieldPath?: string
}

/** Adds CEL rules to a schema. */
export const withRules = <S extends Schema>(schema: S, ...rules: readonly ValidationRule[]): S =>
  v.pipe(schema, v.metadata({ 'x-kubernetes-validations': rules })) as Schema as S

/** Forbids changing the field at `path`. */
export const immutable = <S extends Schema>(schema: S, path: string): S =>
  withRules(schema, { rule: 'self == oldSelf', message: `${path} is immutable` })

/** A list whose items are identified by the field `key`. */
export const keyedList = <S extends Schema>(item: S, key: string) =>
  v.pipe(v.array(item), v.metadata({ 'x-kubernetes-list-type': 'map', 'x-kubernetes-list-map-keys': [key] }))

export const boundedList = <S extends Schema>(item: S, maxItems: number) =>
  v.pipe(v.array(item), v.maxLength(maxItems, `must have at most ${maxItems} entries`))

/** An integer in a spec, from `min` to `max` inclusive. */
export const integerInRange = (min: number, max: number) => {
  const message = ({ received }: v.BaseIssue<unknown>): string =>
    `must be an integer from ${min} to ${max}, not ${received}`
  return v.pipe(
    v.number(message),
    v.integer(message),
    v.minValue(min, message),
    v.maxValue(max, message),
    v.metadata({ format: 'int32' }),
  )
}

/**
 * A string that matches `pattern`. `isValid` is an additional check that only the operator runs. `message`
 * returns the error for a value that fails any of the checks.
 */
export const stringMatching = (
  pattern: RegExp,
  maxLength: number,
  message: (value: string) => string,
  isValid: (value: string) => boolean = () => true,
) => {
  const report = ({ input }: v.BaseIssue<unknown>): string => message(String(input))
  return v.pipe(
    v.string(report),
    v.regex(pattern, report),
    v.maxLength(maxLength, report),
    v.check(isValid, report),
  )
}

/** The name of a Kubernetes object of the given kind. */
export const objectName = (kind: string) =>
  stringMatching(/^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/, 253, (name) => `"${name}" is not a valid ${kind} name`)

/** A quantity of bytes, such as 512Mi. */
export const byteQuantity = (message: (value: string) => string, isValid?: (value: string) => boolean) =>
  stringMatching(/^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$/, 32, message, isValid)

export const STRING = v.string()
export const BOOLEAN = v.boolean()
/** Schema of a 64-bit integer field in a resource status. */
export const INT64 = v.pipe(v.number(), v.integer(), v.metadata({ format: 'int64' }))
export const STRING_MAP = v.record(STRING, STRING)
/** The name of an entry in a Secret or ConfigMap. */
export const DATA_KEY_SCHEMA = v.pipe(STRING, v.maxLength(253))

type ObjectSchema = Schema & { readonly entries: v.ObjectEntries }

/**
 * Returns a copy of `value` with the defaults of `schema` filled in, recursively. It does not validate.
 * Unlike `v.parse`, it keeps the order of keys, on which the hashes of the desired objects depend.
 */
export function applyDefaults<S extends ObjectSchema>(schema: S, value: Stored<S>): Resolved<S> {
  const result: Record<string, unknown> = { ...(value as object) }
  for (const [name, entry] of Object.entries(schema.entries)) {
    const field = result[name] ?? v.getDefault(entry)
    if (field === undefined) continue
    const inner = 'wrapped' in entry ? entry.wrapped : entry
    result[name] = 'entries' in inner ? applyDefaults(inner as ObjectSchema, field as object) : field
  }
  return result as Resolved<S>
}
