// Tests BEP 34 DNS records, using the BEP's examples, and the announce URLs that they lead to.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { applyTrackerRecord, formatTrackerRecord, readTrackerRecord } from './tracker-records.ts'

test('parses and formats BEP 34 records', () => {
  const udp = { protocol: 'UDP', port: 1337 }
  const tcp = { protocol: 'TCP', port: 80 }
  for (const [record, runs] of [
    ['BITTORRENT', []],
    ['BITTORRENT DENY ALL', []],
    ['BITTORRENT UDP:1337 TCP:80', [udp, tcp]],
    ['BITTORRENT TCP:80 and UDP:1337 too, UDP:0 UDP:65536 udp:5', [tcp, udp]],
    ['v=spf1 -all', null],
    ['bittorrent UDP:1337', null],
  ] as const)
    assert.deepEqual(readTrackerRecord(['google-site-verification=x', record]), runs, record)
  for (const record of ['BITTORRENT UDP:1337 TCP:80', 'BITTORRENT DENY ALL'])
    assert.equal(formatTrackerRecord(readTrackerRecord([record])!), record)
})

test("rewrites an announce URL according to the host's record", () => {
  const parse = (record: string) => readTrackerRecord([record])
  const both = parse('BITTORRENT UDP:1337 TCP:80')
  for (const [url, runs, urls] of [
    ['http://t.example/announce?x', null, ['http://t.example/announce?x']],
    ['http://t.example/announce?x', both, ['http://t.example/announce?x']],
    ['udp://t.example:1337', both, ['udp://t.example:1337']],
    ['http://t.example:6969/a?x', both, ['udp://t.example:1337/a?x', 'http://t.example:80/a?x']],
    ['udp://t.example:6969', both, ['udp://t.example:1337/announce', 'http://t.example:80/announce']],
    ['https://t.example/t/PASSKEY/announce', both, ['https://t.example:80/t/PASSKEY/announce']],
    ['https://t.example/announce', parse('BITTORRENT UDP:1337'), []],
    ['http://t.example/announce', parse('BITTORRENT DENY ALL'), []],
  ] as const)
    assert.deepEqual(applyTrackerRecord(url, runs), urls, url)
})
