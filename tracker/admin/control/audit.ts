// Audit log for the control API: who changed what, when and from where. Each audited call adds a line to the
// event log and to standard output. Only requests are logged, without the passkeys of an import. All other
// secrets appear only in responses.

import type { DescMessage, DescMethod, Message } from '@bufbuild/protobuf'
import { isReflectMessage, reflect } from '@bufbuild/protobuf/reflect'
import {
  Code,
  ConnectError,
  createContextKey,
  type HandlerContext,
  type Interceptor,
} from '@connectrpc/connect'
import { methodRuleOf } from '@skep/wire/tracker/control-methods.ts'
import { type Caller, permissionErrorOf } from '../auth/roles.ts'

/**
 * An audit record: a requested change and its outcome. The keys are also the fields of the audit log line.
 */
export type AuditRecord = {
  /** Name of the caller's token. */
  readonly caller: string
  readonly role: string
  /** The caller's address. */
  readonly from: string
  /** The method and its fields, such as `ChangeSettings interval_seconds=900`. */
  readonly request: string
  /** `done` or the error code. After `deadline_exceeded` the change may still have been applied. */
  readonly outcome: string
}

export type CallerWithAddress = { readonly caller: Caller; readonly address: string }

/** Context key for the authenticated caller. It is set before each request is handled. */
export const CALLER_CONTEXT_KEY = createContextKey<CallerWithAddress>({
  caller: { name: '', role: 'reader' },
  address: '',
})

/** Context key for the response's metadata, which an interceptor must return if it responds by itself. */
export const RESPONSE_METADATA_KEY = createContextKey<{ header: Headers; trailer: Headers } | null>(null)

/** Maximum number of characters in the summary of a request in the audit log. */
const MAX_REQUEST_SUMMARY_LENGTH = 300
const MAX_LOGGED_LIST_ITEMS = 3

export type AuditSink = (audited: AuditRecord) => void

/**
 * Returns an authorization check that runs before a request's body is read. It throws if the caller lacks
 * permission, and audits the denial.
 */
export function createPermissionCheck(audit: AuditSink) {
  return ({ method, values, responseHeader, responseTrailer }: HandlerContext): void => {
    values.set(RESPONSE_METADATA_KEY, { header: responseHeader, trailer: responseTrailer })
    const { caller, address } = values.get(CALLER_CONTEXT_KEY)
    const denial = permissionErrorOf(caller, method)
    if (denial === null) return
    const reflected = { caller: caller.name, role: caller.role, from: address, request: method.name }
    if (methodRuleOf(method)?.isAudited !== false)
      audit({ ...reflected, outcome: snakeCaseErrorCode(denial) })
    throw denial
  }
}

/** Returns an interceptor that records each audited call when it completes. */
export function createAuditInterceptor(audit: AuditSink): Interceptor {
  return (next) => (request) =>
    runAudited(
      audit,
      request.contextValues.get(CALLER_CONTEXT_KEY),
      request.method,
      request.stream ? null : request.message,
      () => next(request),
    )
}

/**
 * Runs a call, and records it if its method is audited and it is no dry run. `message` is null for a stream.
 */
export async function runAudited<T>(
  audit: AuditSink,
  { caller, address }: CallerWithAddress,
  method: DescMethod,
  message: Message | null,
  run: () => Promise<T>,
): Promise<T> {
  if (methodRuleOf(method)?.isAudited !== true || (message as { dryRun?: boolean } | null)?.dryRun)
    return await run()
  const fields = message === null ? '' : formatPopulatedFields(method.input, message)
  const summary = `${method.name}${fields}`.slice(0, MAX_REQUEST_SUMMARY_LENGTH)
  const record = (outcome: string): void =>
    audit({ caller: caller.name, role: caller.role, from: address, request: summary, outcome })
  try {
    const response = await run()
    record('done')
    return response
  } catch (error) {
    // A call that fails with Unavailable is not audited: nothing changed, and the client retries at the
    // leader.
    if (ConnectError.from(error).code !== Code.Unavailable) record(snakeCaseErrorCode(error))
    throw error
  }
}

function snakeCaseErrorCode(error: unknown): string {
  return Code[ConnectError.from(error).code].replaceAll(/(?<=[a-z])[A-Z]/g, '_$&').toLowerCase()
}

/** Formats the fields that are set, such as ` interval_seconds=900 members=r1,r2`. */
function formatPopulatedFields(schema: DescMessage, message: Message): string {
  const reflected = reflect(schema, message)
  return schema.fields
    .filter((field) => reflected.isSet(field) && field.name !== 'passkey')
    .map((field) => {
      const value = reflected.get(field)
      const formatValue = (item: unknown): string =>
        field.enum === undefined
          ? formatFieldValue(item)
          : (field.enum.value[item as number]?.localName.toLowerCase() ?? String(item))
      if (field.fieldKind !== 'list') return ` ${field.name}=${formatValue(value)}`
      const all = [...(value as Iterable<unknown>)]
      const more = all.length > MAX_LOGGED_LIST_ITEMS ? ` and ${all.length - MAX_LOGGED_LIST_ITEMS} more` : ''
      return ` ${field.name}=${all.slice(0, MAX_LOGGED_LIST_ITEMS).map(formatValue).join(',')}${more}`
    })
    .join('')
}

/** Formats bytes as hexadecimal, and quotes text that could be mistaken for another field or line. */
function formatFieldValue(value: unknown): string {
  if (value instanceof Uint8Array) return value.toHex()
  const text = isReflectMessage(value)
    ? formatPopulatedFields(value.desc, value.message).trim()
    : String(value)
  return /^[\w.:/+-]*$/.test(text) ? text : JSON.stringify(text)
}
