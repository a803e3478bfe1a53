// Entry point of `npm run e2e -- share`. Runs `skep share` with and without `--lan` on a LAN without the
// Internet, and downloads its link with each client on another host.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { buildNetwork, type Host } from '@skep/testing/harness/network.ts'
import { runProgram, spawnProgram, type WatchedProcess } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { installClients } from '../../clients/drivers/install.ts'
import { availableClients, startClient } from '../../clients/drivers/programs.ts'

const TIMEOUT_MS = 120_000
const CLIENT_NAMES = ['libtorrent', 'transmission', 'aria2']

async function testShare(suite: Suite): Promise<void> {
  const { folder } = suite
  const names = ['sender', 'lan sender', 'lan recipient', 'skep', 'full disk', ...CLIENT_NAMES]
  const [sender, lanSender, lanRecipient, ...hosts] = await buildNetwork(names)
  const env = bareEnvironment({ XDG_STATE_HOME: join(folder, 'state') })
  const skep = (host: Host, ...args: string[]): WatchedProcess =>
    spawnProgram(skepCommand(args, { commandPrefix: host.enter }), { cwd: folder, env })
  mkdirSync(join(folder, 'photos/2026'), { recursive: true })
  for (const [i, name] of ['a.jpg', 'b c.jpg', '2026/d.jpg'].entries())
    writeFileSync(join(folder, 'photos', name), randomBytes(3_000_001 * (i + 1)))
  const isComplete = async (dir: string): Promise<boolean> =>
    (await runProgram(['diff', '-r', 'photos', join(dir, 'photos')], { cwd: folder })).code === 0
  const clients = availableClients().filter(({ name }) => CLIENT_NAMES.includes(name))

  const downloadWithEachClient = (label: string, link: string) =>
    Promise.all([
      suite.scenario(`${label}: skep download`, async () => {
        const { code, err } = await skep(hosts[0]!, 'download', link, '-o', `${label}-skep`, '--timeout=1m')
          .ended
        assert.equal(code, 0, err)
        assert.ok(await isComplete(`${label}-skep`))
      }),
      ...clients.map((client, i) =>
        suite.scenario(`${label}: ${client.name}`, async () => {
          const content = join(folder, `${label}-${client.name}`)
          const task = { host: hosts[i + 2]!, torrent: link, content, home: `${content}-home`, port: 51_000 }
          // aria2 exits when it is done, unless it is told to seed.
          const program = startClient(client, { ...task, seeding: true })
          await program
            .until('the files are equal', TIMEOUT_MS, () => isComplete(content))
            .finally(program.stop)
        }),
      ),
    ])

  const share = skep(sender!, 'share', 'photos')
  const link = await share.nextLine()
  print(link)
  await downloadWithEachClient('alone', link)
  await suite.scenario(
    'a full disk ends the download with 75, and it resumes when there is space',
    async () => {
      const disk = join(folder, 'disk')
      mkdirSync(disk)
      execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=8m', 'tmpfs', disk])
      const full = await skep(hosts[1]!, 'download', link, '-o', disk).ended
      assert.equal(full.code, 75, full.err)
      assert.match(full.err, /the disk is full; free some space/)
      execFileSync('mount', ['-o', 'remount,size=64m', disk])
      const { code, err } = await skep(hosts[1]!, 'download', link, '-o', disk).ended
      assert.equal(code, 0, err)
      assert.deepEqual(readdirSync(disk), ['photos'])
      assert.ok(await isComplete(disk))
    },
  )
  share.child.kill('SIGINT')
  assert.equal((await share.ended).code, 0)

  const tracker = skep(sender!, 'start')
  await tracker.waitFor('its announce URLs', () => /udp:\/\//.exec(tracker.text()) ?? undefined)
  const secondLink = await skep(sender!, 'share', 'photos').nextLine()
  await suite.scenario('the link names only the running tracker', async () => {
    const urls = new URLSearchParams(secondLink).getAll('tr')
    assert.ok(urls.includes(`udp://${sender!.address4}:6969/announce`), secondLink)
    assert.ok(
      urls.every((url) => /:(6969|8168)\//.test(url)),
      secondLink,
    )
  })
  await downloadWithEachClient('beside-a-tracker', secondLink)

  const lanLink = await skep(lanSender!, 'share', 'photos', '--lan').nextLine()
  await downloadWithEachClient('lan', lanLink)
  const lanDownload = skep(lanRecipient!, 'download', lanLink, '--lan', '-o', 'quiet')
  await checkLanPrivacy(suite, lanLink, lanDownload, [sender!, lanSender!, lanRecipient!])
}

/** Checks a transfer between `lanHosts`, which both use `--lan`. `defaultSender` has shared without it. */
async function checkLanPrivacy(
  suite: Suite,
  link: string,
  download: WatchedProcess,
  [defaultSender, ...lanHosts]: readonly [Host, ...Host[]],
): Promise<void> {
  await suite.scenario('with --lan, the link names only the sender, although a tracker runs', async () => {
    const fields = new URLSearchParams(link)
    assert.deepEqual(fields.getAll('tr'), [`http://${fields.get('x.pe')}/announce`])
  })
  await suite.scenario('with --lan, neither the sender nor the recipient sends a multicast', async () => {
    const { code, err } = await download.ended
    assert.equal(code, 0, err)
    assert.ok(countSentMulticasts(defaultSender) > 0, 'the counter misses the multicasts of a default share')
    assert.deepEqual(lanHosts.map(countSentMulticasts), [0, 0])
  })
}

/** Returns how many IPv4 multicast packets a host has sent. Both LSD and tracker discovery send them. */
function countSentMulticasts({ enter: [program, ...args] }: Host): number {
  const counters = execFileSync(program!, [...args, 'nstat', '-asz', 'IpExtOutMcastPkts'], {
    encoding: 'utf8',
  })
  return Number(/Pkts +(\d+)/.exec(counters)![1])
}

await runSuite(
  suiteCommand('share', 'Test skep share against real clients on a LAN. Needs Debian and root.'),
  {
    namespaces: 'required',
    prepare: () => installClients(print),
    run: testShare,
  },
)
