// Tests against a real control API that creating one local agent's credentials does not revoke another's.

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { startControlApiFixture } from '@skep/tracker/admin/control/fixtures/fixture.ts'
import { deriveControlApiToken, readOrGenerateNetworkKey } from '@skep/tracker/admin/keys/network-key.ts'
import { ensureAgentKeyFile } from './agent-key.ts'

test('the agents of two replicas get distinct keys and reuse them', async (t) => {
  // The first change finds no leader, as just after an election.
  let checks = 0
  const { root, port, tokens } = await startControlApiFixture(t, { isLeader: () => checks++ > 0 })
  const folder = mkdtempSync(join(tmpdir(), 'skep-agent-key-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const { keys, path } = await readOrGenerateNetworkKey(folder, null)
  tokens.setRootTokens(['made-from-the-network-key', deriveControlApiToken(keys[0]!)])
  const keyOf = async (name: string): Promise<string> => {
    const dataDir = mkdtempSync(join(folder, 'replica-'))
    const options = {
      replicaName: name,
      dataDir,
      controlPort: port,
      networkKeyFile: path,
      passkeys: 'required',
    } as const
    const file = await ensureAgentKeyFile(options, assert.fail)
    assert.equal(await ensureAgentKeyFile(options, assert.fail), file)
    return readFileSync(file!, 'utf8')
  }
  const names = ['skep-of-the-library-replicas-0', 'skep-of-the-library-replicas-1']
  const [one, two] = [await keyOf(names[0]!), await keyOf(names[1]!)]
  assert.notEqual(one, two)
  assert.equal((await root.listKeys({})).keys.length, 2)
})
