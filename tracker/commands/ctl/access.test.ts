// Tests how `skep ctl access` prints a list.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { AccessList, AccessOperation } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ROOT_TOKEN, startControlApiFixture } from '../../admin/control/fixtures/fixture.ts'
import { ctlCommand } from './main.ts'

test('a long list is printed in parts, and in order', async (t) => {
  const { root, port } = await startControlApiFixture(t)
  const entries = Array.from({ length: 34_000 }, (_, i) => hash('sha1', `${i}`, 'buffer'))
  // Those with the first digit 0 need two pages.
  for (const entry of entries.slice(1000)) entry[0]! &= 0x0f
  const { revision } = await root.changeAccess({
    list: AccessList.DENY,
    operation: AccessOperation.ADD,
    entries,
  })
  const infoHashes = entries.map((entry) => entry.toHex()).sort()
  const list = async (...args: string[]) => {
    const parts: string[] = []
    const write = (text: string) => void parts.push(text)
    const io = { environment: { SKEP_TOKEN: ROOT_TOKEN }, writeStdout: write, writeStderr: write }
    await ctlCommand(['access', ...args, 'list', `--control-port=${port}`], io)
    assert.ok(!parts.some((part) => part.includes(infoHashes[0]!) && part.includes(infoHashes.at(-1)!)))
    return parts.join('')
  }
  const title = `# deny list active, 34,000 entries, revision ${revision}`
  assert.equal(await list('deny'), [title, ...infoHashes, ''].join('\n'))
  assert.deepEqual(JSON.parse(await list('deny', '--json')), {
    list: 'deny',
    active: true,
    revision,
    infoHashes,
  })
  assert.deepEqual(JSON.parse(await list('networks', '--json')).networks, [])
})
