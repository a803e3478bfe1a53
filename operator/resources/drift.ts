// Detects drift between a desired object and the live one. Every desired field must be present with the same
// value; fields added by the API server or other writers are ignored. A field removed from the desired object
// is detected through the hash annotation.

import type { KubeObject } from '../api/clients.ts'
import { DESIRED_STATE_HASH_ANNOTATION } from '../api/labels.ts'
import { parseQuantity } from '../api/units.ts'

/** Returns the path of the first field that differs, or null if there is no drift. */
export function firstDriftedFieldPath(desired: KubeObject, actual: KubeObject): string | null {
  if (
    actual.metadata.annotations?.[DESIRED_STATE_HASH_ANNOTATION] !==
    desired.metadata.annotations?.[DESIRED_STATE_HASH_ANNOTATION]
  )
    return `metadata.annotations[${DESIRED_STATE_HASH_ANNOTATION}]`
  const { apiVersion: _, kind: __, ...rest } = desired
  return findMismatchPath(rest, actual, '')
}

function findMismatchPath(desired: unknown, actual: unknown, path: string): string | null {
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
