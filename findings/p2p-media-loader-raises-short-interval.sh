#!/usr/bin/env bash
# p2p-media-loader-core 5.1.0: its tracker client waits 20 s between announces if the tracker asks for less. Its
# `started` carries no offers, and it announces again at once if the response counts another peer.
#
# Expected: one announce per interval, as in version 2.3.1. A tracker that expects the next announce after 10 s
# takes a live page for a silent one. Output:
#   0 s: event started, numwant 0
#   0 s: event undefined, numwant 0
#   20 s: event undefined, numwant 0
# The later announces have no offers only because Node.js has no WebRTC.
#
# Seen on 2027-01-08 with Node.js 26.15 on Linux.
# Exit codes: 0 if the announces come after 0, 0 and 20 s, 1 if not, 77 if the script cannot run.
set -u
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder" || exit 77
echo '{ "private": true, "type": "module" }' > package.json
npm install --no-fund --no-audit --silent p2p-media-loader-core@5.1.0 ws@8.18.3 > /dev/null 2>&1 ||
  { echo "the packages could not be installed"; exit 77; }
cat > play.js <<'JS'
import { once } from 'node:events'
import { WebSocketServer } from 'ws'

const source = './node_modules/p2p-media-loader-core/lib/webtorrent'
const { WebSocketClient } = await import(`${source}/websocket-client/index.js`)
const { WebTorrentClient } = await import(`${source}/webtorrent-client/index.js`)
const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
await once(server, 'listening')
const wsClient = new WebSocketClient({ url: `ws://127.0.0.1:${server.address().port}` })
const infoHash = 'a'.repeat(20)
new WebTorrentClient({ wsClient, infoHash, peerId: 'b'.repeat(20) }).start()
wsClient.connect()
const [socket] = await once(server, 'connection')
const startMs = performance.now()
const times = []
socket.on('message', (text) => {
  const { event, numwant } = JSON.parse(text)
  times.push(2 * Math.round((performance.now() - startMs) / 2000))
  console.log(`${times.at(-1)} s: event ${event}, numwant ${numwant}`)
  if (times.length === 3) process.exit(times.join() === '0,0,20' ? 0 : 1)
  socket.send(JSON.stringify({ action: 'announce', info_hash: infoHash, interval: 10, complete: 0, incomplete: 2 }))
})
JS
timeout 60 node play.js
