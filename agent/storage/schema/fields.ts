// Schemas for stored fields that have a default.

import * as v from 'valibot'

export const flag = v.optional(v.boolean(), false)
export const counter = v.optional(v.number(), 0)

export function orNull<S extends v.GenericSchema>(schema: S) {
  return v.nullish(schema, null)
}

export function list<S extends v.GenericSchema>(item: S) {
  return v.optional(v.pipe(v.array(item), v.readonly()), [])
}
