// Serializes and parses multi-document YAML, with consistent formatting for generated files.

import { parseAllDocuments, stringify } from 'yaml'

const GENERATED_FILE_HEADER = '# Generated: npm run generate -- manifests\n'

/**
 * Serializes objects as YAML documents. Quotes on, off, yes and no, which Kubernetes (YAML 1.1) would read as
 * booleans.
 */
export function toYamlDocuments(objects: readonly unknown[]): string {
  return (
    GENERATED_FILE_HEADER +
    objects
      .map((o) => stringify(o, { lineWidth: 110, aliasDuplicateObjects: false, compat: 'yaml-1.1' }))
      .join('---\n')
  )
}

export type Manifest = {
  apiVersion: string
  kind: string
  metadata: {
    name: string
    namespace?: string
    labels?: Record<string, string>
    annotations?: Record<string, string>
  }
  [field: string]: unknown
}

/** Returns all non-empty documents. Throws on invalid YAML. */
export function parseYamlDocuments(text: string): Manifest[] {
  return parseAllDocuments(text).flatMap((document) => {
    if (!('contents' in document)) return []
    if (document.errors.length > 0) throw document.errors[0]
    const value = document.toJS()
    return value === null ? [] : [value as Manifest]
  })
}
