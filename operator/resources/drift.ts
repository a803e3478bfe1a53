// Detects drift between a desired object and the live one. Every desired field must be present with the same
// value; fields added by the API server or other writers are ignored. A field removed from the desired object
// is detected through the hash annotation. What a mutating admission policy made of an apply is not drift.

import type { KubeObject } from '../api/clients.ts'
import { DESIRED_STATE_HASH_ANNOTATION } from '../api/labels.ts'
import { parseQuantity } from '../api/units.ts'

/**
 * Remembers what the API server made of the last apply of each object that it changed. After a restart of
 * the operator, such an object is applied once more, unless a policy refuses that.
 */
export class AdmittedObjects {
  private readonly byName = new Map<string, { readonly hash: string | undefined; readonly fields: unknown }>()
  /** The objects that this process has applied, or has seen without drift. */
  private readonly verified = new Set<string>()

  /**
   * Records the response to an apply. Returns the path of the first field that the server changed, or null.
   */
  record(desired: KubeObject, response: KubeObject): string | null {
    const { apiVersion: _, kind: __, ...fields } = desired
    const { resourceVersion: ___, ...metadata } = desired.metadata
    const path = firstDriftedFieldPath({ ...desired, metadata }, response)
    const key = keyOf(desired)
    this.verified.add(key)
    if (path === null) this.byName.delete(key)
    else this.byName.set(key, { hash: hashOf(desired), fields: pickLike({ ...fields, metadata }, response) })
    return path
  }

  /**
   * Records that an apply was refused. If an earlier operator built `actual` from the same spec, nothing can
   * show whether its differences are mutations, and it is accepted. Otherwise a rollback could never finish.
   */
  recordRefusal(desired: KubeObject, actual: KubeObject): void {
    if (hashOf(desired) === hashOf(actual) && !this.verified.has(keyOf(desired))) this.record(desired, actual)
  }

  /** True if `actual` is neither the desired object nor what the API server made of it. */
  hasDrifted(desired: KubeObject, actual: KubeObject): boolean {
    if (firstDriftedFieldPath(desired, actual) === null) {
      this.verified.add(keyOf(desired))
      return false
    }
    const last = this.byName.get(keyOf(desired))
    return (
      last === undefined ||
      last.hash !== hashOf(desired) ||
      findMismatchPath(last.fields, actual, '') !== null
    )
  }
}

function keyOf({ kind, metadata }: KubeObject): string {
  return `${kind}/${metadata.name}`
}

export function hashOf({ metadata }: KubeObject): string | undefined {
  return metadata.annotations?.[DESIRED_STATE_HASH_ANNOTATION]
}

/** Returns the fields of `value` that `shape` has. Lists are kept whole. */
function pickLike(shape: unknown, value: unknown): unknown {
  const isMap = (x: unknown): x is Record<string, unknown> =>
    typeof x === 'object' && !Array.isArray(x) && !isEmptyValue(x)
  if (!isMap(shape) || !isMap(value)) return value
  return Object.fromEntries(Object.keys(shape).map((key) => [key, pickLike(shape[key], value[key])]))
}

/** Returns the path of the first field that differs, or null if there is no drift. */
export function firstDriftedFieldPath(desired: KubeObject, actual: KubeObject): string | null {
  if (hashOf(actual) !== hashOf(desired)) return `metadata.annotations[${DESIRED_STATE_HASH_ANNOTATION}]`
  const { apiVersion: _, kind: __, ...rest } = desired
  return findMismatchPath(rest, actual, '')
}

/** Returns the path of the first field of `desired` that differs, below `path`, or null. */
export function findMismatchPath(desired: unknown, actual: unknown, path: string): string | null {
  if (isEmptyValue(desired)) return isEmptyValue(actual) ? null : path
  if (typeof desired !== 'object') return isSameScalarOrQuantity(desired, actual, path) ? null : path
  const isList = Array.isArray(desired)
  if (typeof actual !== 'object' || actual === null || Array.isArray(actual) !== isList) return path
  if (isList && desired.length !== (actual as unknown[]).length) return path
  for (const [key, value] of Object.entries(desired!)) {
    const childPath = isList ? `${path}[${key}]` : path === '' ? key : `${path}.${key}`
    const found = findMismatchPath(value, (actual as Record<string, unknown>)[key], childPath)
    if (found !== null) return found
  }
  return null
}

/** True for empty values. The API server omits them, so they are equivalent to absent fields. */
function isEmptyValue(value: unknown): boolean {
  return (
    value === undefined ||
    value === null ||
    value === '' ||
    (Array.isArray(value) && value.length === 0) ||
    (typeof value === 'object' && Object.keys(value).length === 0)
  )
}

const QUANTITY_FIELD_PATH_PATTERN = /\.(requests|limits)\.[^.]+$|\.sizeLimit$/

/**
 * Compares scalars. Quantities are compared by value because the API server normalizes them (1000m to 1,
 * 1024Mi to 1Gi).
 */
function isSameScalarOrQuantity(desired: unknown, actual: unknown, path: string): boolean {
  if (desired === actual) return true
  if (!QUANTITY_FIELD_PATH_PATTERN.test(path)) return false
  const [a, b] = [parseQuantity(String(desired)), parseQuantity(String(actual))]
  return a !== null && a === b
}
