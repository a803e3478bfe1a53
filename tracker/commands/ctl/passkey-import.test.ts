// Tests `skep ctl passkeys import` and its API against a real table.

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { freePort } from '@skep/testing/harness/ports.ts'
import { CONSEQUENCE_MESSAGES } from '@skep/wire/tracker/consequences.ts'
import { ROOT_TOKEN, startControlApiFixture } from '../../admin/control/fixtures/fixture.ts'
import { Authenticator } from '../../announce/auth/authenticator.ts'
import { PresentedCredential } from '../../announce/auth/presented-credential.ts'
import { ctlCommand } from './main.ts'

function passkeyOf(i: number): string {
  return `5ec4e7${String(i).padStart(26, '0')}`
}

function csvRows(count: number): string[] {
  return Array.from({ length: count }, (_, i) => `user${i},${passkeyOf(i)}`)
}

async function setUp(t: TestContext, options: Parameters<typeof startControlApiFixture>[1] = {}) {
  const fixture = await startControlApiFixture(t, options)
  const folder = mkdtempSync(join(tmpdir(), 'skep-import-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const run = async (...args: string[]) => {
    let text = ''
    const write = (more: string): void => {
      text += more
    }
    const io = { environment: { SKEP_TOKEN: ROOT_TOKEN }, writeStdout: write, writeStderr: write }
    const code = await ctlCommand([...args, `--control-port=${fixture.port}`], io)
    return { code, text }
  }
  const importLines = (lines: readonly string[], ...flags: string[]) => {
    writeFileSync(join(folder, 'users.csv'), lines.join('\n'))
    return run('passkeys', 'import', join(folder, 'users.csv'), ...flags)
  }
  const isValid = (passkey: string): boolean => {
    const credential = new PresentedCredential()
    credential.parsePasskeyText(passkey, 0, passkey.length)
    return new Authenticator(fixture.store).authenticate(credential, new Int32Array(5), 0) === 'accepted'
  }
  return { ...fixture, run, importLines, isValid }
}

test('imported passkeys are valid, are never stored or logged in plain text, and can be revoked', async (t) => {
  const { run, importLines, isValid, store, audits } = await setUp(t)
  assert.match((await importLines(['name,passkey', ...csvRows(2500)])).text, /^imported 2,?500 passkeys\n/)
  assert.deepEqual([0, 2499, 2500].map(passkeyOf).map(isValid), [true, true, false])
  assert.equal(Buffer.from(store.credentials.region.words.buffer, 0, 1 << 20).includes('5ec4e7'), false)
  assert.match(audits[0]!.request, /^ImportPasskeys .*user2000/)
  assert.doesNotMatch(JSON.stringify(audits), /5ec4e7/)
  assert.match((await run('passkeys', 'show', 'user1')).text, /stored hashed/)
  await run('passkeys', 'rotate')
  await run('passkeys', 'rotate')
  await run('passkeys', 'revoke', 'user1')
  assert.deepEqual([0, 1].map(passkeyOf).map(isValid), [true, false])
  await run('passkeys', 'revoke', 'user2400')
  assert.match(
    (await importLines(csvRows(2501))).text,
    /^imported 1 passkey; 2498 already existed; skipped 2\n.*revoked passkeys of user1, user2400;/,
  )
  assert.deepEqual([1, 2400, 2500].map(passkeyOf).map(isValid), [false, false, true])
})

test('the first rows of a long file keep their lines and rules, and are confirmed like the last', async (t) => {
  const { run, importLines } = await setUp(t)
  const rows = csvRows(18_001).map((row, i) => `${row},${['3,', ',0', '0,1'][i] ?? ','}`)
  const { text } = await importLines([...rows.slice(0, 5), '', rows[0], ...rows.slice(5)])
  assert.match(text, /line 7: the name user0 is also on an earlier line/)
  const [warning] = (await importLines(rows)).text.split('\n')
  assert.equal(warning, `skep: ${CONSEQUENCE_MESSAGES.losses.peersOutsideRules()}`)
  const listed = JSON.parse((await run('passkeys', '--json')).text)
  assert.deepEqual(
    [0, 1, 2, 1999].map((i) => `${listed[i].name} ${listed[i].maxPeers} ${listed[i].canDownload}`),
    ['user0 3 true', 'user1 null false', 'user2 null true', 'user1999 null true'],
  )
})

test('a call with malformed columns stages nothing, and does not block the next import', async (t) => {
  const { root, importLines } = await setUp(t)
  const [ada, bob] = ['ada', 'bob'].map((names, i) => ({ names, passkeys: passkeyOf(i) }))
  for (const [fault, error] of [
    [{ names: 'bob\neve' }, /a passkey for each name/],
    [{ lineOffsets: [1, 1] }, /more items than names/],
    [{ maxPeers: [1, 2] }, /more items than names/],
    [{ canDownload: [1, 0] }, /more items than names/],
    [{ maxPeers: [-2] }, /peer limit/],
    [{ canDownload: [2] }, /can_download must be/],
    [{ canDownload: [-2] }, /can_download must be/],
  ] as const)
    await assert.rejects(root.stagePasskeys({ columns: [ada!, { ...bob, ...fault } as never] }), error)
  assert.match((await importLines(csvRows(2))).text, /^imported 2 passkeys\n/)
})

test('an import continues if the leader refuses a batch in the middle of a call', async (t) => {
  let proposals = 0
  const { importLines } = await setUp(t, { isLeader: () => ++proposals !== 3 })
  assert.match((await importLines(csvRows(6001))).text, /^imported 6,001 passkeys\n/)
})

test('uses a replica from --fallback if the selected one is down, without a data directory', async (t) => {
  const { port } = await setUp(t)
  const closedPort = await freePort()
  let text = ''
  const write = (more: string): void => {
    text += more
  }
  const io = { environment: { SKEP_TOKEN: ROOT_TOKEN }, writeStdout: write, writeStderr: write }
  const args = [
    'passkeys',
    'add',
    'ada',
    `--control-port=${closedPort}`,
    `--fallback=127.0.0.1,127.0.0.1:${port}`,
  ]
  assert.equal(await ctlCommand(args, io), 0, text)
  assert.match(text, new RegExp(`using the replica at http://127.0.0.1:${port}`))
})

test('a bad row is reported by line without its passkey, and nothing is imported', async (t) => {
  const { root, importLines, isValid } = await setUp(t)
  await root.addPasskey({ name: 'issued' })
  await root.importPasskeys({ rows: [{ name: 'old', passkey: passkeyOf(9000) }] })
  for (const [badRow, message] of [
    ['ada', /this one has 1 cell/],
    ['ada,5ec4e7', /has 6 characters, but it must have 8 to 64/],
    ['ada,5ec4e7/5ec4e7', /only ASCII letters/],
    [`,${passkeyOf(8000)}`, /needs a name/],
    [`${'a'.repeat(33)},${passkeyOf(8000)}`, /maximum is 32/],
    [`"ada,${passkeyOf(8000)}`, /quotation mark/],
    [`user0,${passkeyOf(8000)}`, /name user0 is also on an earlier line/],
    [`user2000,${passkeyOf(8000)}`, /name user2000 is also on an earlier line/],
    [`ada,${passkeyOf(0)}`, /passkey of ada is also on an earlier line/],
    [`ada,${passkeyOf(2000)}`, /passkey of ada is also on an earlier line/],
    [`issued,${passkeyOf(8000)}`, /issued already has a different passkey/],
    [`old,${passkeyOf(8000)}`, /old already has a different passkey/],
    [`ada,${passkeyOf(9000)}`, /already belongs to another name/],
  ] as const) {
    const { code, text } = await importLines([...csvRows(2001), badRow])
    assert.equal(code, 1, text)
    for (const expected of [/line 2002: /, message, /nothing was imported/]) assert.match(text, expected)
    assert.doesNotMatch(text, /5ec4e7/)
    assert.equal(isValid(passkeyOf(0)), false)
    assert.equal((await root.listPasskeys({})).passkeys.length, 2)
  }
  assert.match((await importLines(['name,passkey'])).text, /has no rows/)
})

test('staged rows are invisible until the commit, and only one import can be open', async (t) => {
  const { root, isValid } = await setUp(t)
  await root.importPasskeys({ rows: [{ name: 'old', passkey: passkeyOf(0) }] })
  const { importId } = await root.stagePasskeys({ rows: [{ name: 'ada', passkey: passkeyOf(1) }] })
  assert.equal(isValid(passkeyOf(1)), false)
  assert.equal((await root.listPasskeys({})).passkeys.length, 1)
  await assert.rejects(root.revokePasskey({ name: 'ada' }), /no passkey named ada/)
  await assert.rejects(root.addPasskey({ name: 'ada' }), /unfinished import/)
  await assert.rejects(root.importPasskeys({}), /another import is in progress/)
  await assert.rejects(root.importPasskeys({ importId: (importId ^ 1) >>> 0 }), /was discarded/)
  assert.equal((await root.importPasskeys({ importId })).importedCount, 1)
  assert.equal(isValid(passkeyOf(1)), true)
})

test('only an admin can save a backup with credentials', async (t) => {
  const { root, client } = await setUp(t)
  const { text } = await root.addToken({ name: 'ops', role: 2 })
  for (const request of [{}, { includeCredentials: true }])
    await assert.rejects(Array.fromAsync(client(text).saveSnapshot(request)), /requires the admin role/)
})

test('a revoked passkey returns only with --reinstate, but its user can get a new one', async (t) => {
  const { root, importLines, isValid } = await setUp(t)
  const [old, fresh] = [passkeyOf(0), passkeyOf(1)]
  await importLines([`ada,${old}`])
  await root.revokePasskey({ name: 'ada' })
  for (const row of [`ada,${old}`, `renamed,${old}`, 'ada,,3,1'])
    assert.match((await importLines([row], '--replace')).text, /^imported 0 passkeys; skipped 1\n/m)
  assert.deepEqual((await root.listPasskeys({})).passkeys, [])
  await importLines([`ada,${fresh}`])
  assert.match((await importLines([`ada,${old}`])).text, /skipped 1/)
  await importLines([`ada,${old}`], '--replace')
  assert.deepEqual([old, fresh].map(isValid), [false, true])
  await importLines([`ada,${old}`], '--replace', '--reinstate')
  assert.deepEqual([old, fresh].map(isValid), [true, false])
  assert.match((await importLines([`ada,${old}`])).text, /1 already existed\n/)
})

test('a revoked user does not return with a passkey that was replaced before', async (t) => {
  const { root, importLines, isValid } = await setUp(t)
  await importLines([`ada,${passkeyOf(0)}`])
  await importLines([`ada,${passkeyOf(1)}`], '--replace')
  await root.revokePasskey({ name: 'ada' })
  assert.match((await importLines([`ada,${passkeyOf(0)}`])).text, /^imported 0 passkeys; skipped 1\n/)
  await importLines([`ada,${passkeyOf(2)}`], '--reinstate')
  assert.deepEqual([0, 1, 2].map(passkeyOf).map(isValid), [false, false, true])
})

test('a dry run shows the columns and no passkey, and changes nothing', async (t) => {
  const { run, importLines, isValid } = await setUp(t)
  const { code, text } = await importLines(['Passkey;User;Slots', `${passkeyOf(0)};ada;3`], '--dry-run')
  assert.equal(code, 0, text)
  assert.match(
    text,
    /ignoring the column Slots\n.*\n1 \(header\) +User +Passkey +- +-\n2 +ada +32 characters +- +-\n/,
  )
  assert.doesNotMatch(text, /5ec4e7/)
  assert.equal(isValid(passkeyOf(0)), false)
  await assert.rejects(run('passkeys', 'revoke', 'ada', '--dry-run'), /only to import/)
})
