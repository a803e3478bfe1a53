// Serves the calls that issue and redeem sign-in codes (lib/wire/tracker/sign-in.ts). The relay has already
// checked their transport and origin.

import { MAX_SIGN_IN_CODES } from '@skep/wire/tracker/sign-in.ts'
import * as v from 'valibot'
import { parseBearerToken } from '../../admin/auth/guard.ts'
import type { SignInCodes } from '../../admin/auth/sign-in-codes.ts'
import {
  type CallResponse,
  clientAddressText,
  connectErrorResponse,
  firstHeaderValue,
  type RpcRequest,
} from '../../frontend/http/request/messages.ts'
import { TOKENS_OUTDATED_MESSAGE } from '../../frontend/rpc/permissions.ts'

const IssueRequest = jsonObject({ replicas: v.pipe(v.array(v.string()), v.maxLength(MAX_SIGN_IN_CODES)) })
const RedeemRequest = jsonObject({ code: v.string() })

/** The request's token must already be authenticated. */
export function issueSignInCodes(codes: SignInCodes, request: RpcRequest): CallResponse {
  const token = parseBearerToken(firstHeaderValue(request, 'authorization'))!
  const { success, output } = v.safeParse(IssueRequest, Buffer.from(request.body).toString())
  if (!success)
    return connectErrorResponse(
      400,
      'invalid_argument',
      `expected at most ${MAX_SIGN_IN_CODES} replica names`,
    )
  const issued = output.replicas.map((name) => [name, codes.issue(token, name, Date.now())])
  return secretResponse({ codes: Object.fromEntries(issued) })
}

/** `replica` is the name of this replica. */
export async function redeemSignInCode(
  codes: SignInCodes,
  request: RpcRequest,
  replica: string,
): Promise<CallResponse> {
  const { success, output } = v.safeParse(RedeemRequest, Buffer.from(request.body).toString())
  const code = success ? output.code : ''
  if (!(await codes.canJudge(code, replica, clientAddressText(request))))
    return connectErrorResponse(503, 'unavailable', TOKENS_OUTDATED_MESSAGE)
  const token = codes.redeem(code, replica, Date.now())
  if (token !== null) return secretResponse({ token })
  return connectErrorResponse(
    401,
    'unauthenticated',
    'invalid sign-in code: it has expired, was used or is for another replica; enter a token instead',
  )
}

function jsonObject<Entries extends v.ObjectEntries>(entries: Entries) {
  return v.pipe(v.string(), v.parseJson(), v.object(entries))
}

function secretResponse(content: object): CallResponse {
  const header = new Headers({ 'content-type': 'application/json', 'cache-control': 'no-store' })
  return { status: 200, header, body: Buffer.from(JSON.stringify(content)), trailer: null }
}
