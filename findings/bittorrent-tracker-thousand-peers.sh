#!/usr/bin/env bash
# bittorrent-tracker 11.2.3 (npm), WebTorrent's tracker: a swarm is silently limited to 1,000 peers.
#
# Expected: a peer that announces is counted and returned to other peers until it expires. Neither the documentation nor a
# warning mentions a limit.
# Seen (2026-12-23): 1,500 seeders announce within seconds and all get a response, but the tracker keeps only the last 1,000.
# The option that raises the limit, peersCacheLength, is not documented.
set -euo pipefail
command -v npm >/dev/null || { echo "cannot run: npm is not installed"; exit 77; }
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
# The package imports the native WebRTC module even for HTTP. An empty package replaces that module.
mkdir stub && echo '{"name":"stub","version":"1.0.0","type":"module","exports":"./index.js"}' >stub/package.json && echo 'export class RTCPeerConnection {}; export class RTCSessionDescription {}; export class RTCIceCandidate {}; export default {}' >stub/index.js
echo '{"private":true,"type":"module","overrides":{"webrtc-polyfill":"file:./stub","node-datachannel":"file:./stub"}}' >package.json
npm install --no-fund --no-audit --ignore-scripts --loglevel=error bittorrent-tracker@11.2.3 >/dev/null || { echo "cannot run: npm install failed"; exit 77; }
cat >look.js <<'JS'
import { once } from 'node:events'
import { Server } from 'bittorrent-tracker'

const PEERS = 1500
const server = new Server({ http: true, udp: false, ws: false, stats: false })
server.on('warning', (error) => console.log(`warning: ${error.message}`))
server.listen(0, '127.0.0.1')
await once(server, 'listening')
const at = `http://127.0.0.1:${server.http.address().port}`
const infoHash = 'a'.repeat(20)
const complete = (text) => Number(/8:completei(\d+)e/.exec(text)[1])
let known = 0
for (let i = 0; i < PEERS; i++) {
  const peer = `peer_id=-XX0001-${String(i).padStart(12, '0')}&port=${10_000 + i}`
  const answer = await fetch(`${at}/announce?info_hash=${infoHash}&${peer}&left=0&uploaded=0&downloaded=0&compact=1&event=started&numwant=1`)
  known = complete(await answer.text())
}
console.log(`${PEERS} seeders announced; the tracker counts ${known}`)
if (known !== 1000) console.log('changed: expected 1000 peers')
process.exit(known === 1000 ? 0 : 1)
JS
node look.js
