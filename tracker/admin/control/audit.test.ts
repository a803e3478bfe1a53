// Tests that the audit record of each method names all of its arguments.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create, type DescField, type DescMessage, type DescMethod, ScalarType } from '@bufbuild/protobuf'
import { createContextValues, type StreamRequest, type UnaryRequest } from '@connectrpc/connect'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { methodRuleOf } from '@skep/wire/tracker/control-methods.ts'
import { createAuditInterceptor } from './audit.ts'

/** The fields that hold secrets or the content of a backup. */
const UNLOGGED_FIELDS = ['passkey', 'chunk', 'credentials']

/** Returns a message in which every field but `dry_run` is set, to a long value if its type allows that. */
function filled(schema: DescMessage): Record<string, unknown> {
  const fields = schema.fields.filter(({ name }) => name !== 'dry_run')
  const fill = (field: DescField) =>
    field.fieldKind === 'list' ? Array.from({ length: 50 }, () => itemOf(field)) : itemOf(field)
  return Object.fromEntries(fields.map((field) => [field.localName, fill(field)]))
}

function itemOf({ message, scalar, name }: DescField): unknown {
  const text = UNLOGGED_FIELDS.includes(name) ? 'secret' : 'x'.repeat(1000)
  if (message !== undefined) return create(message, filled(message))
  if (scalar === ScalarType.STRING) return text
  if (scalar === ScalarType.BYTES) return Buffer.from(text)
  return scalar === ScalarType.BOOL ? true : scalar === ScalarType.UINT64 ? 1n : 1
}

/** Returns the `request` of each record of a call whose handler reads all messages. */
async function audit(method: DescMethod, fields: Record<string, unknown>): Promise<string[]> {
  const requests: string[] = []
  const stream = method.methodKind !== 'unary'
  const one = create(method.input, fields)
  const message = stream ? ReadableStream.from([one, create(method.input)]) : one
  const call = createAuditInterceptor(({ request }) => requests.push(request))(async (request) => {
    if (request.stream) assert.equal((await Array.fromAsync(request.message)).length, 2)
    return { message: ReadableStream.from([]) } as never
  })
  await call({ method, stream, message, contextValues: createContextValues() } as unknown as
    | UnaryRequest
    | StreamRequest)
  return requests
}

test('a record names every argument that is no secret, however long the others are', async () => {
  const missing: string[] = []
  for (const method of Cluster.methods.filter((each) => methodRuleOf(each)!.isAudited)) {
    const [request] = await audit(method, filled(method.input))
    assert.ok(request!.length < 1500, request)
    assert.doesNotMatch(request!, new RegExp(`secret|${Buffer.from('secret').toHex()}`))
    for (const { name } of method.input.fields)
      if (![...UNLOGGED_FIELDS, 'dry_run'].includes(name) && !request!.includes(` ${name}=`))
        missing.push(`${method.name}.${name}`)
  }
  assert.deepEqual(missing, [])
})

test('a record names all members of a change', async () => {
  assert.deepEqual(await audit(Cluster.method.promoteMembers, { members: ['r3', 'r4', 'r5', 'r6'] }), [
    'PromoteMembers members=r3,r4,r5,r6',
  ])
})

test('no dry run is recorded', async () => {
  for (const method of Cluster.methods.filter(({ input }) => 'dryRun' in input.field))
    assert.deepEqual(await audit(method, { dryRun: true }), [], method.name)
})
