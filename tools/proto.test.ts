// Checks by digest that gen/ matches the .proto files. proto.slow.test.ts regenerates the code.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { computeSourceDigests, PROTO_DIR } from './proto.ts'

test('gen/ was generated from the current .proto files (npm run generate -- proto)', () => {
  assert.equal(readFileSync(join(PROTO_DIR, 'gen/SOURCES'), 'utf8'), computeSourceDigests())
})

for (const [service, name, file] of [
  [Cluster, 'skep.cluster.v1.Cluster', 'skep/cluster/v1/cluster.proto'],
  [Tracker, 'skep.tracker.v1.Tracker', 'skep/tracker/v1/tracker.proto'],
] as const)
  test(`the generated service ${name} has the name and methods of its .proto file`, () => {
    assert.equal(service.typeName, name)
    const proto = readFileSync(join(PROTO_DIR, file), 'utf8')
    const named = [...proto.matchAll(/^ {2}rpc (\w+)\(/gm)].map((match) => match[1])
    assert.deepEqual(
      service.methods.map((method) => method.name),
      named,
    )
  })
