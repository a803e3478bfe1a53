// Detects CRDs that are older than the operator. The API server hides the fields that a CRD lacks, so the
// operator would reconfigure a cluster without them, and any write would remove them from storage.

import { API_GROUP, API_VERSION, SCHEMAS_BY_RESOURCE_KIND } from '../api/types.ts'
import { type OpenApiSchema, openApiFieldPaths, valibotFieldPaths } from './field-paths.ts'

/** The API server's OpenAPI document for Skep's resources. Reading it needs no RBAC rule. */
export const OPENAPI_PATH = `/openapi/v3/apis/${API_GROUP}/${API_VERSION}`

export type OpenApiDocument = {
  readonly components?: { readonly schemas?: Readonly<Record<string, OpenApiSchema>> }
}

const SCHEMA_NAME_PREFIX = `${API_GROUP.split('.').reverse().join('.')}.${API_VERSION}.`
const MAX_LISTED_FIELDS = 3

/** Returns an error message if the served CRDs lack a field that this operator knows, and otherwise ''. */
export function whyCrdsAreOutdated({ components }: OpenApiDocument): string {
  const missing = Object.entries(SCHEMAS_BY_RESOURCE_KIND).flatMap(([kind, schema]) => {
    const served = components?.schemas?.[SCHEMA_NAME_PREFIX + kind]
    if (served === undefined) return [kind]
    const fields = new Set(openApiFieldPaths(served))
    return valibotFieldPaths(schema).flatMap((path) => (fields.has(path) ? [] : `${kind}.${path}`))
  })
  if (missing.length === 0) return ''
  const more = missing.length > MAX_LISTED_FIELDS ? ` and ${missing.length - MAX_LISTED_FIELDS} more` : ''
  return (
    `the CRDs are older than the operator: they lack ${missing.slice(0, MAX_LISTED_FIELDS).join(', ')}${more}. ` +
    "Nothing is reconciled until they are updated: run helm upgrade for the operator's release, or kubectl " +
    'apply --server-side --force-conflicts -k manifests/crd'
  )
}
