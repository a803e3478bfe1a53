// Tests the commands that manage a library, against a running agent.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createInvocation } from '@skep/runtime/subcommand.ts'
import { Fixture, singleFileTorrent } from '../test/fixtures/ownership.ts'
import { SUBCOMMANDS } from './commands.ts'

test('queue, goal, skip, category, trackers and passkey change one value and keep the others', async (t) => {
  const f = await Fixture.startWithFiles(t)
  const run = async (line: string, options: Record<string, unknown> = {}): Promise<string> => {
    const [[name, ...args], lines] = [line.split(' '), [] as string[]]
    const print = (text: string): void => void lines.push(text.trimEnd())
    const context = {
      client: f.client,
      ...createInvocation(options, { environment: {}, writeStdout: print, writeStderr: print }),
      interruptSignal: t.signal,
    }
    await SUBCOMMANDS.find((subcommand) => subcommand.name === name)!.run(context, ...args)
    return lines.join('\n')
  }
  for (const name of ['a', 'b']) await f.addAndCheck(singleFileTorrent(name), { start: 'paused' })

  await run('queue', { maxDownloads: '1' })
  assert.match(
    await run('queue top b', { maxSeeds: '5' }),
    /^max downloads 1, max seeds 5.*\ndownload 1 +paused +b\n/,
  )
  await assert.rejects(run('queue', { maxSeeds: '-1' }), /--max-seeds -1: expected a whole number, or none/)

  await run('goal', { ratio: '2', seedingTime: '14d' })
  await run('goal a', { ratio: 'none', idleTime: '90m' })
  assert.equal(
    await run('goal a', { ratio: 'global' }),
    'a: ratio 2, seeding time 14d, idle time 1h30m, then stop',
  )

  await run('trackers b', { add: ['udp://127.0.0.1:9'] })
  assert.match(
    await run('goal', { tracker: '127.0.0.1', seedingTime: '7d', mode: 'all' }),
    /14d.*then stop\n127.0.0.1: ratio 2, seeding time 7d, idle time none, all limits, then stop$/,
  )
  assert.match(await run('goal b', { ratio: '1' }), /^b: ratio 1, seeding time 7d.*all limits/)
  await assert.rejects(run('goal', { tracker: 'https://example.org', ratio: '1' }), /must be a host name/)
  assert.doesNotMatch(
    await run('goal', { tracker: '127.0.0.1', seedingTime: 'global', mode: 'global' }),
    /127/,
  )

  await run('skip *.lnk sample')
  assert.deepEqual([await run('skip'), await run('skip none')], ['*.lnk\nsample', 'none'])

  await run('category tv', { folder: f.downloadPath('tv') })
  await run('category tv a b')
  await run('category none b')
  assert.equal(await run('category'), `tv: 1 torrent, ${f.downloadPath('tv')}`)
  assert.equal(await run('category tv', { remove: true }), 'no categories')

  const add = ['http://127.0.0.1:9/old-passkey/announce', 'udp://127.0.0.1:9']
  assert.equal(
    await run('trackers a', { add }),
    '1  http://127.0.0.1:9/…  waiting\n2  udp://127.0.0.1:9  waiting',
  )
  await run('passkey old-passkey new-passkey')
  assert.match(
    await run('trackers a', { remove: ['2'], withPasskeys: true }),
    /^1 {2}\S+new-passkey\S+ {2}waiting$/,
  )
  await assert.rejects(run('passkey old-passkey new-passkey'), /no torrent has the old passkey/)
  assert.match(await run('reannounce a'), /left out 1 torrent/)
})
