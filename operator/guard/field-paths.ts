// Lists the fields that a schema defines, so that two versions of a CRD can be compared.

/** The parts of an OpenAPI schema that define nested fields. */
export type OpenApiSchema = {
  readonly properties?: Readonly<Record<string, OpenApiSchema>>
  readonly items?: OpenApiSchema
}

/** The parts of a valibot schema that define nested fields. */
type ValibotSchema = {
  readonly type: string
  readonly entries?: Readonly<Record<string, ValibotSchema>>
  readonly wrapped?: ValibotSchema
  readonly item?: ValibotSchema
}

/** Returns the path of every field, such as `spec.pod.labels`. The fields of list items have no index. */
export function openApiFieldPaths({ properties = {}, items }: OpenApiSchema): string[] {
  return items === undefined ? pathsBelow(properties, openApiFieldPaths) : openApiFieldPaths(items)
}

/** Returns the same paths as `openApiFieldPaths` does for the CRD that is generated from `schema`. */
export function valibotFieldPaths({ entries = {}, wrapped, item = wrapped }: ValibotSchema): string[] {
  return item === undefined ? pathsBelow(entries, valibotFieldPaths) : valibotFieldPaths(item)
}

function pathsBelow<S>(fields: Readonly<Record<string, S>>, pathsOf: (schema: S) => string[]): string[] {
  return Object.entries(fields).flatMap(([name, field]) => [
    name,
    ...pathsOf(field).map((path) => `${name}.${path}`),
  ])
}
