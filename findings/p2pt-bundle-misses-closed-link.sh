#!/usr/bin/env bash
# p2pt 1.6.2: its browser bundle (dist/p2pt.js) does not notice that the link to a peer has closed. It emits no
# `peerclose`, and no `peerconnect` when the same peer connects again.
#
# Expected: both events, as api-docs.md describes. src/p2pt.js listens for simple-peer's `disconnect`; the bundle does not.
#
# This script connects two instances in one page, closes their data channel, and announces again.
# Seen on 2027-01-02 with Chromium 156 on Linux.
# Exit codes: 0 if neither event follows, 1 if one does, 77 if the script cannot run.
set -u
CHROMIUM=$(command -v chromium) || { echo "Chromium was not found"; exit 77; }
export CHROMIUM
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder" || exit 77
cat > package.json <<'JSON'
{ "private": true, "type": "module",
  "dependencies": { "p2pt": "1.6.2", "bittorrent-tracker": "11.2.3", "playwright-core": "1.66.0" },
  "overrides": { "node-datachannel": "0.33.4" } }
JSON
npm install --no-fund --no-audit --silent > /dev/null 2>&1 || { echo "the packages could not be installed"; exit 77; }
cat > play.js <<'JS'
import { readFileSync } from 'node:fs'
import Server from 'bittorrent-tracker/server'
import { chromium } from 'playwright-core'

process.on('uncaughtException', (error) => { console.log(error.message); process.exit(77) })
setTimeout(() => { console.log('the peers did not connect'); process.exit(77) }, 90_000)
const server = new Server({ udp: false, http: false, ws: true, stats: false })
await new Promise((done) => server.listen(0, '127.0.0.1', done))
const host = `127.0.0.1:${server.ws.address().port}`
const args = ['--disable-features=WebRtcHideLocalIpsWithMdns', '--allow-loopback-in-peer-connection']
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args })
const page = await browser.newPage()
await page.goto(`http://${host}/`)
const events = await page.evaluate(async ([host, source]) => {
  const { default: P2PT } = await import(URL.createObjectURL(new Blob([source], { type: 'text/javascript' })))
  const sleep = () => new Promise((done) => setTimeout(done, 3000))
  const [ann, bob] = ['ann', 'bob'].map((name) => new P2PT([`ws://${host}/${name}`], 'room'))
  const nextLink = () => new Promise((done) => ann.on('peer', (peer) => peer.on('connect', () => done(peer))))
  await ann.start()
  await sleep()
  await bob.start()
  const link = await nextLink()
  await sleep()
  const events = []
  for (const name of ['peerconnect', 'peerclose']) ann.on(name, () => events.push(name))
  link._channel.close()
  await sleep()
  bob.requestMorePeers()
  await nextLink()
  await sleep()
  return events
}, [host, readFileSync('node_modules/p2pt/dist/p2pt.js', 'utf8')])
await browser.close()
console.log(`events since the first link was closed: [${events}]`)
process.exit(events.length === 0 ? 0 : 1)
JS
node play.js
