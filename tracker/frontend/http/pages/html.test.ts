// Tests the start page and /stats, as browsers and API clients receive them.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { announce, get, setUp } from '../fixtures/client.ts'

const BROWSER_ACCEPT = 'text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8'
const stats = {
  passkeys: 'off',
  name: '<r0>',
  role: 'leader',
  members: 3,
  torrents: 12_345,
  peers: 67,
  intervalSeconds: 1800,
  uptimeSeconds: 90_061,
  warnings: ['the disk is <full> & "done"'],
  log: { bytes: 5_242_880, applied: 9 },
  udp: { pendingNow: 1, bad_magic: 2 },
  announces: { udp: { served: 1200, no_leader: 3, busy: 0 } },
  healthProblems: [],
  health: 'healthy',
  healthSummary: 'healthy',
}
let ready = { ok: true, reason: 'serving' }
const { port } = await setUp(null, { stats: () => stats, ready: () => ready })

async function page(path: string, accept = BROWSER_ACCEPT) {
  const { status, headers, body } = await get(port, path, {
    headers: { Accept: accept, Host: 't.example:8168' },
  })
  return {
    status,
    type: headers['content-type'],
    policy: headers['content-security-policy'],
    text: body.toString(),
  }
}

test('the pages of a ready replica are not green while another shard is unavailable', async () => {
  Object.assign(stats, { health: 'outage', healthSummary: 'outage: 512 slots' })
  for (const path of ['/', '/stats']) assert.match((await page(path)).text, /"state bad".*outage: 512 slots/)
  stats.health = 'healthy'
})

test('the start page shows readiness, statistics and announce URLs', async () => {
  const { type, text } = await page('/')
  assert.equal(type, 'text/html; charset=utf-8')
  for (const part of ['Ready', 'leader', '12,345', '1 d 1 h', '30 min', 'udp://t.example:6969/announce'])
    assert(text.includes(part), part)
  ready = { ok: false, reason: 'no lease <yet>' }
  assert.match((await page('/')).text, /Not ready.*no lease &#60;yet&#62;/)
  ready = { ok: true, reason: 'serving' }
  stats.passkeys = 'required'
  const { text: closed } = await page('/')
  assert(closed.includes('Contact its administrator') && !closed.includes('t.example:6969'))
  stats.passkeys = 'off'
})

test('/stats returns HTML to browsers and JSON to other clients', async () => {
  const { type, text } = await page('/stats')
  assert.equal(type, 'text/html; charset=utf-8')
  for (const part of [
    'the disk is &#60;full&#62; &#38; &#34;done&#34;',
    '&#60;r0&#62;',
    '5.0 MiB',
    'pending now',
    'bad magic',
    '1,200 served',
    '3 no leader',
  ])
    assert(text.includes(part), part)
  assert.doesNotMatch(text, /\[object|busy|health problems/)
  for (const accept of ['*/*', 'application/json', 'application/json, text/html;q=0', 'text/htmlx', '']) {
    const program = await page('/stats', accept)
    assert.equal(program.type, 'application/json', accept)
    assert.deepEqual(JSON.parse(program.text), {
      ...stats,
      announce: [
        'udp://t.example:6969/announce',
        'http://t.example:8168/announce',
        'ws://t.example:8168/announce',
      ],
    })
  }
})

test('pages load no external resources and have a strict Content-Security-Policy', async () => {
  for (const path of ['/', '/stats']) {
    const { text, policy } = await page(path)
    assert.doesNotMatch(text, /<script|<link|<img|<iframe|\son[a-z]+=|\sstyle=|url\(|@import|src=/i)
    assert.match(text, /name="viewport"/)
    assert.match(text, /color-scheme: light dark/)
    assert.match(String(policy), /default-src 'none'.*frame-ancestors 'none'/)
    assert.doesNotMatch(String(policy), /unsafe/)
    const digest = createHash('sha256')
      .update(/<style>(.*?)<\/style>/s.exec(text)![1]!)
      .digest('base64')
    assert(String(policy).includes(`style-src 'sha256-${digest}'`), path)
  }
})

test('the HTML of the pages contains no info_hash', async (t) => {
  const setup = await setUp(t, { stats: () => stats })
  await announce(setup, 1)
  for (const path of ['/', '/stats'])
    assert.doesNotMatch((await get(setup.port, path)).body.toString(), /(01){20}/)
})

test('the start page shows announce URLs even if the statistics fail', async (t) => {
  const broken = await setUp(t, { stats: () => Promise.reject(new Error('gone')) })
  const { status, body } = await get(broken.port, '/')
  assert.equal(status, 200)
  assert.match(body.toString(), /\/announce/)
  assert.equal((await get(broken.port, '/stats')).status, 500)
})
