// Tests what `skep ctl` says before a change, and that a hidden swarm is in no list.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { runAtOnce } from '@skep/wire/steps.ts'
import { ROOT_TOKEN } from '../../admin/control/fixtures/fixture.ts'
import { SwarmChangeScanner } from '../../admin/listing/changes.ts'
import { SwarmFilter } from '../../admin/listing/filter.ts'
import { sortSwarms } from '../../admin/listing/order.ts'
import { AllSwarmsWatch } from '../../admin/listing/watch.ts'
import { ctlCommand } from '../../commands/ctl/main.ts'
import { scrapeAllTorrents } from '../../frontend/http/announce/scrape.ts'
import { BatchWriter, batchEntry } from '../../swarm/entries/entry.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import { writeWebChangeRecord } from '../../swarm/queries/web-announce.ts'
import { allowListGraceHoursOf, beginAllowListGrace } from '../../swarm/table/allow-list-grace.ts'
import { KIND_PUT_PEER } from '../../swarm/table/change.ts'
import { createTempDir } from '../fixtures/process.ts'
import { infoHashOf, startFilledCluster } from './filled-cluster.ts'

const FIRST = infoHashOf(1).toHex()

async function startCtl(t: TestContext) {
  const { port, site } = await startFilledCluster(t)
  return { run: ctlAt(port), store: site.store }
}

/** Returns a function that runs a command, and resolves with its exit code and its output. */
function ctlAt(port: number) {
  return async (line: string): Promise<string> => {
    let text = ''
    const write = (part: string): void => void (text += part)
    const io = { environment: { SKEP_TOKEN: ROOT_TOKEN }, writeStdout: write, writeStderr: write }
    return `${await ctlCommand([...line.split(' '), `--control-port=${port}`], io)} ${text}`
  }
}

test('a script cannot reject or delete live swarms without --yes, and is told how many', async (t) => {
  const { run, store } = await startCtl(t)
  const settings = store.settings
  for (const [line, expected] of [
    [`access allow add ${FIRST}`, 'rejects 7 live swarms with 42 peers'],
    [`access deny add ${FIRST}`, 'rejects 1 live swarm with 6 peers'],
    ['access networks add 9.0.0.2/31 2001:4860::/32', 'rejects up to 24 peers in 8 live swarms'],
    ['settings set passkeys=required', 'rejects up to 24 peers'],
    ['settings set allow-private-ips=off', 'rejects up to 8 peers'],
    ['settings set allow-clients=-qB', 'rejects up to 40 peers'],
    ['settings set deny-clients=-qB', 'rejects up to 8 peers'],
    [`swarms delete ${FIRST}`, 'its completed count and 6 peers'],
  ] as const)
    assert.match(await run(line), new RegExp(`^1 .*${expected}.*add --yes`, 's'))
  assert.deepEqual([store.hasActiveAccessList, store.settings, store.peerCount], [false, settings, 48])
  assert.match(await run('settings set deny-clients=-XX'), /^0 (?!.*rejects)/s)
  assert.match(await run('passkeys revoke ada'), /^0 .*deletes the passkey.*revoked/s)
})

test('a preview says that it cannot check the origin or the address of a browser', async (t) => {
  const { port, site } = await startFilledCluster(t)
  const run = ctlAt(port)
  const words = new Int32Array(24)
  writeWebChangeRecord(words, KIND_PUT_PEER, 0, Buffer.alloc(20, '-WW'), infoHashOf(1))
  const writer = new BatchWriter(4096)
  writer.beginBatch(77, 1, 1)
  writer.addChanges(0, { words, at: () => 0 }, 0, 1)
  site.applier.apply(batchEntry(0, [writer.bytes()]))
  for (const line of ['settings set allow-origins=https://a.example', 'access networks add 192.0.2.1'])
    assert.match(await run(line), /^1 (?!.*This rejects).*may reject up to 1 browser.*add --yes/s)
  assert.match(await run('settings set deny-clients=-WW'), /^1 .*rejects up to 1 peer .*Browsers leave/s)
  await run('settings set allow-origins=https://a.example --yes')
  assert.match(
    await run('settings set allow-origins=https://b.example,https://a.example'),
    /^0 (?!.*reject)/s,
  )
  await run('access networks add 192.0.2.0/24 --yes')
  assert.match(await run('access networks add 192.0.2.0/24'), /^0 (?!.*reject)/s)
})

test('adding to a deny list that stays off fails without --keep-off', async (t) => {
  const { run } = await startCtl(t)
  for (const [list, first, second] of [
    ['deny', 'a'.repeat(40), 'b'.repeat(40)],
    ['networks', '192.0.2.1', '192.0.2.2'],
  ]) {
    assert.match(await run(`access ${list} add ${first}`), /^0 .*list active/)
    await run(`access ${list} off`)
    assert.match(await run(`access ${list} add ${second}`), /^1 .*2 entries.*rejects nothing.*--keep-off/s)
    assert.match(await run(`access ${list} add ${second} --keep-off`), /^0 .*list off/)
  }
})

test('a long list is filled while it is off, and previewed in parts', async (t) => {
  const { run } = await startCtl(t)
  const file = join(createTempDir(t), 'list')
  const unknown = Array.from({ length: 33_000 }, (_, i) => String(i).padStart(40, '0'))
  writeFileSync(file, [...unknown, FIRST].join('\n'))
  assert.match(await run(`access allow replace ${file}`), /^1 .*rejects 7 live swarms/)
  assert.match(await run(`access allow replace ${file} --keep-off`), /^0 allow list off: 33,001 entries/)
  assert.match(await run('access allow on --yes'), /^0 .*rejects 7 live swarms.*allow list active: 33,001/s)
  assert.match(await run('access allow clear'), /^0 .*deletes 33,001 entries.*allow list off: 0 entries/s)
})

test('a file without entries does not empty a list, even with --yes', async (t) => {
  const { run } = await startCtl(t)
  const file = join(createTempDir(t), 'list')
  await run(`access deny add ${FIRST} --yes`)
  for (const content of ['', '\ufeff\r\n', '# Exported today\n']) {
    writeFileSync(file, content)
    await assert.rejects(run(`access deny replace ${file} --yes`), /no entries.*access deny clear/)
  }
  assert.match(await run('access deny list'), new RegExp(`list active.*${FIRST}`, 's'))
})

test('replacing the allow list with --keep-off ends its grace period, and adding does not', async (t) => {
  const { run, store } = await startCtl(t)
  const file = join(createTempDir(t), 'list')
  writeFileSync(file, FIRST)
  await run(`access allow replace ${file} --yes`)
  beginAllowListGrace(store)
  await run(`access allow add ${FIRST} --keep-off`)
  assert.equal(allowListGraceHoursOf(store), 24)
  await run(`access allow replace ${file} --keep-off`)
  assert.equal(allowListGraceHoursOf(store), 0)
})

test('a hidden swarm leaves the full scrape, the list and the watches, and returns', async (t) => {
  const { run, store } = await startCtl(t)
  const scanner = new SwarmChangeScanner(store)
  const watch = new AllSwarmsWatch(store, scanner, new SwarmFilter(''), () => null)
  const look = () => {
    scanner.scan()
    const { swarms, gone } = watch.nextUpdate()!
    const listed = sortSwarms(store, { order: 'size', reverse: false, filter: '' }).torrentSlots.length
    const scraped = runAtOnce(scrapeAllTorrents(new Announcer(store, 1), store))!.size
    return { listed, scraped, added: swarms.length, gone: gone.length }
  }
  assert.deepEqual(look(), { listed: 9, scraped: 9, added: 9, gone: 0 })
  await run(`access allow add ${FIRST} --yes`)
  assert.deepEqual(look(), { listed: 1, scraped: 1, added: 0, gone: 8 })
  await run('access allow off')
  assert.deepEqual(look(), { listed: 9, scraped: 9, added: 8, gone: 0 })
})
