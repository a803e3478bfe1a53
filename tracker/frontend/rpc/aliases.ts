// Lets the control API and the tracker API accept deprecated method names and JSON request fields, so that
// older clients keep working during an upgrade. Responses always use the current names.

import type { ConnectRouter } from '@connectrpc/connect'
import type { UniversalHandler, UniversalServerRequest } from '@connectrpc/connect/protocol'
import { DEPRECATED_METHODS, ENUM_PREFIX_ALIASES, REQUEST_FIELD_ALIASES } from '@skep/wire/proto/aliases.ts'

/** Deprecated field names are translated only in requests up to this size. Valid ones are far smaller. */
const MAX_TRANSLATED_REQUEST_BYTES = 64 * 1024
/** A message in a Connect stream follows a flags byte and a 32-bit length. */
const CONNECT_ENVELOPE_HEADER_BYTES = 5

/** Matches a deprecated key and, if its value is an enum name, the prefix of that name. */
const DEPRECATED_JSON_KEY_PATTERN = new RegExp(
  `"(${Object.keys(REQUEST_FIELD_ALIASES).join('|')})"\\s*:\\s*` +
    `(?:"(${Object.keys(ENUM_PREFIX_ALIASES).join('|')})(?=_[A-Z]+"))?`,
  'g',
)

/** Adds support for deprecated names to the handlers that `router` already has. */
export function acceptDeprecatedNames({ handlers }: ConnectRouter): void {
  const renamed = Object.values(REQUEST_FIELD_ALIASES)
  for (const [i, original] of [...handlers].entries()) {
    const { method, requestPath } = original
    const fields = method.input.fields.map(({ jsonName }) => jsonName)
    const handler = fields.some((name) => renamed.includes(name))
      ? Object.assign(
          (request: UniversalServerRequest) => original(renameDeprecatedFields(request, fields)),
          original,
        )
      : original
    handlers[i] = handler
    const old = DEPRECATED_METHODS[method.name]
    if (old !== undefined) handlers.push(withRequestPath(handler, requestPath.replace(/\w+$/, old)))
  }
}

const withRequestPath = (handler: UniversalHandler, requestPath: string): UniversalHandler =>
  Object.assign((request: UniversalServerRequest) => handler(request), handler, { requestPath })

/** Returns an uncompressed JSON request with current field names. Returns other requests unchanged. */
function renameDeprecatedFields(
  request: UniversalServerRequest,
  fields: readonly string[],
): UniversalServerRequest {
  const type = /^application\/(connect\+)?json/i.exec(request.header.get('content-type') ?? '')
  const encoding = request.header.get(type?.[1] ? 'connect-content-encoding' : 'content-encoding')
  if (type === null || (encoding ?? 'identity') !== 'identity') return request
  const header = new Headers(request.header)
  header.delete('content-length')
  const body = bodyWithCurrentFieldNames(
    request.body as AsyncIterable<Uint8Array>,
    type[1] !== undefined,
    fields,
  )
  return { ...request, header, body }
}

/** Yields the body with current field names. It reads lazily, so the call is authorized before that. */
async function* bodyWithCurrentFieldNames(
  body: AsyncIterable<Uint8Array>,
  isStream: boolean,
  fields: readonly string[],
): AsyncGenerator<Uint8Array> {
  const buffered: Uint8Array[] = []
  let size = 0
  for await (const chunk of body) {
    buffered.push(chunk)
    size += chunk.length
    if (size > MAX_TRANSLATED_REQUEST_BYTES) yield* buffered.splice(0)
  }
  if (buffered.length === 0) return
  const complete = Buffer.concat(buffered)
  const start = isStream ? CONNECT_ENVELOPE_HEADER_BYTES : 0
  if (isStream && (size < start || complete.readUInt32BE(1) !== size - start)) return yield complete
  // Latin-1 maps bytes to characters one to one, so all other bytes are preserved.
  const text = complete
    .toString('latin1', start)
    .replace(DEPRECATED_JSON_KEY_PATTERN, (member, key: string, prefix?: string) =>
      fields.includes(REQUEST_FIELD_ALIASES[key]!)
        ? `"${REQUEST_FIELD_ALIASES[key]}":${prefix === undefined ? '' : `"${ENUM_PREFIX_ALIASES[prefix]}`}`
        : member,
    )
  if (isStream) complete.writeUInt32BE(text.length, 1)
  yield Buffer.concat([complete.subarray(0, start), Buffer.from(text, 'latin1')])
}
