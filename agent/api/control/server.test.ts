// Tests the control port over real sockets: authentication, commands, pairing and safe serving of torrent
// files.

import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import { request } from 'node:http'
import { type TestContext, test } from 'node:test'
import { enableTls } from '@skep/runtime/tls/server-tls.ts'
import type { DeviceRow, Media, MessageFromAgent, PairingOffer, Reply } from '@skep/wire/agent/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenSubprotocol } from '@skep/wire/agent/control-socket.ts'
import { formatPairingCode, PAIRING_PATH, type PairingReply } from '@skep/wire/agent/pairing.ts'
import { WebSocket as NodeWebSocket } from 'ws'
import { CommandError } from '../../session/state/command-error.ts'
import type { ControlledAgent } from '../../session/state/controlled-agent.ts'
import type { StoredDevice } from '../../storage/schema/agent.ts'
import { AccessControl } from '../auth/access.ts'
import { DeviceRegistry } from '../auth/devices.ts'
import { CommandReceipts } from './receipts.ts'
import { ControlServer, type ControlServerOptions } from './server.ts'
import { SpeedHistory } from './speed-history.ts'

const CONTROL_TOKEN = 'a-token-of-more-than-32-characters-0'
const INFO_HASH = 'a'.repeat(40)
const FAKE_AGENT_ROW = {
  name: 'a',
  version: '1',
  listenPort: 1,
  freeBytes: null,
  dhtNodes: null,
  cluster: false,
  trackers: [],
  categories: [],
  reachability: { state: 'reachable', localAddress: null, mapping: null, problem: null } as const,
  downBytesPerSecond: 0,
  upBytesPerSecond: 0,
  downLimit: null,
  upLimit: null,
  alternative: false,
}
const FILE_NAMES_BY_INDEX: Readonly<Record<number, string>> = { 0: 'film.mp4', 1: 'page.html', 2: 'draw.svg' }
/** A file whose first byte is there, and whose other bytes never arrive. */
const STALLED_FILE = 9

/** Returns a fake agent that has one torrent with three files and records the commands it runs. */
function fakeAgent(): ControlledAgent & { runs: string[] } {
  const runs: string[] = []
  return {
    runs,
    getAgentRow: () => FAKE_AGENT_ROW,
    listTorrentRows: () => [],
    readTorrentDetails: async (infoHash) => (infoHash === INFO_HASH ? { infoHash } : null),
    async runCommand({ command }) {
      runs.push(command)
      if (command === 'verify') throw new CommandError('unknown', 'there is no such torrent')
      if (command === 'move') throw new Error('a bug')
      return null
    },
    async openMediaFile(infoHash, file) {
      const name = infoHash === INFO_HASH ? FILE_NAMES_BY_INDEX[file === STALLED_FILE ? 0 : file] : undefined
      if (name === undefined) return null
      const bytes = Buffer.from('0123456789')
      async function* read(from: number, to: number, signal: AbortSignal): AsyncGenerator<Uint8Array> {
        yield bytes.subarray(from, file === STALLED_FILE ? 1 : to)
        if (file === STALLED_FILE && !signal.aborted) await once(signal, 'abort')
      }
      return { name, sizeBytes: bytes.length, read }
    },
  }
}

async function startControlServer(t: TestContext, requireTls?: ControlServerOptions['enableTls']) {
  const agent = fakeAgent()
  const bugs: string[] = []
  const clock = { now: 1000 }
  const saved: (readonly StoredDevice[])[] = []
  const devices = new DeviceRegistry({
    stored: [],
    saveDevices: async (all) => void saved.push(all),
    onDeviceChange: () => {},
  })
  const server = new ControlServer({
    agentId: 'a',
    receipts: new CommandReceipts(),
    speedHistory: new SpeedHistory(),
    clusterProxy: null,
    devices,
    webUiAddresses: () => ({ origins: ['http://192.0.2.1:5550'], local: false, controlHostFlag: '' }),
    push: {
      getVapidPublicKey: async () => 'key',
      subscribe: async () => {},
      unsubscribe: async () => {},
      getStatus: () => ({ failure: null }),
      sendTestNotification: async () => {},
    },
    agent,
    accessControl: new AccessControl(
      CONTROL_TOKEN,
      ['proxy.example'],
      ['https://Home.example:443/'],
      devices,
    ),
    now: () => clock.now,
    enableTls: requireTls ?? ((http) => enableTls(http, null)),
    requiresTls: requireTls !== undefined,
    handleProbeOrMetrics: async (path) =>
      ['/livez', '/metrics'].includes(path) ? { code: 200, text: 'ok\n' } : null,
    onInternalError: (_error, command) => bugs.push(command),
  })
  const port = await server.listen('127.0.0.1', 0)
  t.after(() => server.stop())
  return { agent, bugs, clock, saved, port }
}

function openControlSocket(port: number, token = CONTROL_TOKEN): WebSocket {
  return new WebSocket(`ws://127.0.0.1:${port}${CONTROL_PATH}`, [PROTOCOL, tokenSubprotocol(token)])
}

/** Returns a function that resolves to the socket's next message on each call. */
function createMessageReader(socket: WebSocket): () => Promise<MessageFromAgent> {
  const received: MessageFromAgent[] = []
  let wake = (): void => {}
  socket.addEventListener('message', ({ data }) => {
    received.push(JSON.parse(data))
    wake()
  })
  return async () => {
    while (received.length === 0)
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    return received.shift()!
  }
}

test('compresses the snapshot of a large library for a browser', async (t) => {
  const { agent, port } = await startControlServer(t)
  const rows = Array.from({ length: 10_000 }, (_, i) => ({ infoHash: String(i).padStart(40, '0') }))
  agent.listTorrentRows = () => rows as never
  const origin = `http://127.0.0.1:${port}`
  const socket = new NodeWebSocket(`${origin}${CONTROL_PATH}`, [PROTOCOL, tokenSubprotocol(CONTROL_TOKEN)], {
    origin,
  })
  const upgraded = once(socket, 'upgrade')
  await once(socket, 'open')
  socket.send('{"id":1,"command":"subscribe"}')
  for await (const [data] of on(socket, 'message')) if (JSON.parse(data).kind === 'state') break
  assert.ok((await upgraded)[0].socket.bytesRead < JSON.stringify(rows).length / 4)
  socket.terminate()
})

type HttpResult = { code: number; headers: Record<string, string | string[] | undefined>; text: string }

async function httpGet(
  port: number,
  path: string,
  headers: Record<string, string> = {},
): Promise<HttpResult> {
  const httpRequest = request({ host: '127.0.0.1', port, path, headers })
  httpRequest.end()
  const [response] = await once(httpRequest, 'response')
  let text = ''
  for await (const bytes of response) text += bytes
  return { code: response.statusCode, headers: response.headers, text }
}

test('closes a connection with a wrong token as unauthorized and runs no commands', async (t) => {
  const { port, agent } = await startControlServer(t)
  const socket = openControlSocket(port, CONTROL_TOKEN.replace('0', '1'))
  socket.onopen = () => socket.send(JSON.stringify({ id: 1, command: 'list' }))
  const [{ code }] = await once(socket, 'close')
  assert.equal(code, CLOSE.unauthorized)
  assert.deepEqual(agent.runs, [])
})

test('rejects requests with an unknown Host or a foreign Origin', async (t) => {
  const { port } = await startControlServer(t)
  const statusFor = async (headers: Record<string, string>): Promise<number> =>
    (await httpGet(port, '/livez', headers)).code
  assert.equal(await statusFor({}), 200)
  assert.equal(await statusFor({ host: `localhost:${port}` }), 200)
  assert.equal(await statusFor({ host: `evil.example:${port}` }), 403)
  assert.equal(await statusFor({ origin: 'http://evil.example' }), 403)
  assert.equal(await statusFor({ origin: 'null' }), 403)
  assert.equal(await statusFor({ origin: `http://127.0.0.1:${port}` }), 200)
  // Another port on the same machine is a different origin.
  assert.equal(await statusFor({ origin: 'http://127.0.0.1:1' }), 403)
})

test('metrics need a token behind a proxy', async (t) => {
  const { port } = await startControlServer(t)
  assert.equal((await httpGet(port, '/metrics', {})).code, 200)
  for (const proxied of [{ host: 'proxy.example' }, { 'x-forwarded-for': '192.0.2.7' }]) {
    assert.equal((await httpGet(port, '/metrics', proxied)).code, 401)
    assert.equal(
      (await httpGet(port, '/metrics', { ...proxied, authorization: `Bearer ${CONTROL_TOKEN}` })).code,
      200,
    )
  }
})

test('accepts requests and WebSockets from exactly the allowed origins, and still checks Host', async (t) => {
  const { port } = await startControlServer(t)
  const origin = 'https://home.example'
  assert.equal((await httpGet(port, '/livez', { origin })).headers['access-control-allow-origin'], origin)
  assert.equal((await httpGet(port, '/livez', { origin, host: 'evil.example' })).code, 403)
  const upgrade = { connection: 'upgrade', upgrade: 'websocket' }
  // The handshake passes the origin check, and then lacks its key.
  assert.equal((await httpGet(port, CONTROL_PATH, { ...upgrade, origin })).code, 400)
  for (const other of ['http://home.example', `${origin}:8443`, `${origin}.evil.example`]) {
    const { code, headers } = await httpGet(port, '/livez', { origin: other })
    assert.deepEqual([code, headers['access-control-allow-origin']], [403, undefined])
    assert.equal((await httpGet(port, CONTROL_PATH, { ...upgrade, origin: other })).code, 403)
  }
})

test('each reply carries the id of its command, whether that succeeds, fails, is malformed or throws', async (t) => {
  const { port, bugs } = await startControlServer(t)
  const socket = openControlSocket(port)
  const next = createMessageReader(socket)
  assert.equal((await next()).kind, 'welcome')
  const send = async (command: object): Promise<Reply> => {
    socket.send(JSON.stringify(command))
    return (await next()) as Reply
  }
  assert.deepEqual(await send({ id: 7, command: 'pause', torrents: [INFO_HASH] }), {
    kind: 'reply',
    id: 7,
    result: null,
  })
  const refused = await send({ id: 8, command: 'verify', torrents: [INFO_HASH] })
  assert.deepEqual('error' in refused && refused.error, {
    code: 'unknown',
    message: 'there is no such torrent',
  })
  const malformed = await send({ id: 9, command: 'pause', torrents: [] })
  assert.equal('error' in malformed && malformed.error.code, 'malformed')
  const bug = await send({ id: 10, command: 'move', torrent: INFO_HASH, folder: '/x' })
  assert.ok('error' in bug && bug.error.code === 'internal' && !bug.error.message.includes('a bug'))
  assert.deepEqual(bugs, ['move'])
  socket.send('no command')
  const [{ code }] = await once(socket, 'close')
  assert.equal(code, CLOSE.malformed)
})

test('truncates the error for a long, malformed non-ASCII message to fit a WebSocket close reason', async (t) => {
  const { port } = await startControlServer(t)
  const socket = openControlSocket(port)
  await once(socket, 'open')
  socket.send(JSON.stringify('何'.repeat(300)))
  const [{ code, reason }] = await once(socket, 'close')
  assert.equal(code, CLOSE.malformed)
  assert.match(reason, /何$/)
})

test('runs a command once when it is resent with the same idempotency key on another connection', async (t) => {
  const { port, agent } = await startControlServer(t)
  const remove = { command: 'remove', torrents: [INFO_HASH], key: 'a-random-key' }
  for (const id of [1, 2]) {
    const socket = openControlSocket(port)
    const next = createMessageReader(socket)
    await next()
    socket.send(JSON.stringify({ id, ...remove }))
    assert.deepEqual(await next(), { kind: 'reply', id, result: null })
    // Reusing the idempotency key for a different command is an error.
    socket.send(JSON.stringify({ id, ...remove, data: true }))
    assert.ok('error' in (await next()))
    socket.close()
  }
  assert.deepEqual(agent.runs, ['remove'])
})

async function sendCommandForTestTorrent(
  port: number,
  command: object,
  token = CONTROL_TOKEN,
): Promise<unknown> {
  const socket = openControlSocket(port, token)
  const next = createMessageReader(socket)
  await next()
  socket.send(JSON.stringify({ id: 1, torrent: INFO_HASH, ...command }))
  const reply = (await next()) as Extract<Reply, { result: unknown }>
  socket.close()
  return reply.result
}

async function requestMediaUrl(port: number, file: number, token = CONTROL_TOKEN): Promise<Media> {
  return (await sendCommandForTestTorrent(port, { command: 'media', file }, token)) as Media
}

test('serves byte ranges for a signed media URL until it expires', async (t) => {
  const { port, clock } = await startControlServer(t)
  const { path, type, expiresAt } = await requestMediaUrl(port, 0)
  assert.equal(type, 'video/mp4')
  assert.equal((await httpGet(port, path)).text, '0123456789')
  const part = await httpGet(port, path, { range: 'bytes=2-4' })
  assert.deepEqual([part.code, part.text, part.headers['content-range']], [206, '234', 'bytes 2-4/10'])
  assert.equal((await httpGet(port, path, { range: 'bytes=-3' })).text, '789')
  assert.equal((await httpGet(port, path, { range: 'bytes=10-' })).code, 416)
  // A media URL's signature is rejected for another file of the same torrent.
  assert.equal((await httpGet(port, path.replace(`${INFO_HASH}/0`, `${INFO_HASH}/1`))).code, 403)
  clock.now = expiresAt
  assert.equal((await httpGet(port, path)).code, 403)
})

test('serves a file as text only as an attachment', async (t) => {
  const { port } = await startControlServer(t)
  const { text, headers } = await httpGet(port, `${(await requestMediaUrl(port, 0)).path}?text`)
  assert.deepEqual([text, headers['content-type']], ['0123456789', 'application/octet-stream'])
})

test('the directory of a media URL lists only its file, and needs the signature', async (t) => {
  const { port } = await startControlServer(t)
  const [, directory, name] = /^(.*\/)(.*)$/.exec((await requestMediaUrl(port, 0)).path)!
  for (const query of ['', '?download'])
    assert.deepEqual((await httpGet(port, directory + query)).text.match(/(?<=href=")[^"]*/g), [name])
  assert.equal((await httpGet(port, `${directory}${name}.srt`)).code, 404)
  assert.equal((await httpGet(port, directory!.replace(`${INFO_HASH}/0`, `${INFO_HASH}/1`))).code, 403)
})

test('serves HTML and SVG as sandboxed attachments', async (t) => {
  const { port } = await startControlServer(t)
  for (const file of [1, 2]) {
    const { headers } = await httpGet(port, (await requestMediaUrl(port, file)).path)
    assert.equal(headers['content-type'], 'application/octet-stream')
    assert.match(String(headers['content-disposition']), /^attachment; /)
    assert.equal(headers['x-content-type-options'], 'nosniff')
    assert.match(String(headers['content-security-policy']), /^sandbox;/)
  }
})

test('with a certificate, redirects remote clients to HTTPS and rejects their plaintext WebSockets', async (t) => {
  const { port } = await startControlServer(t, (server) => {
    // Simulate a remote client.
    server.prependListener('connection', (socket) =>
      Object.defineProperty(socket, 'remoteAddress', { value: '192.0.2.1' }),
    )
    return () => server.closeAllConnections()
  })
  const response = await fetch(`http://127.0.0.1:${port}/a?b`, { redirect: 'manual' })
  assert.equal(response.status, 308)
  assert.equal(response.headers.get('location'), `https://127.0.0.1:${port}/a?b`)
  const socket = openControlSocket(port)
  await once(socket, 'error')
})

/** Sends a command with the given token and returns its result. */
async function sendCommand<T>(port: number, command: object, token = CONTROL_TOKEN): Promise<T> {
  const socket = openControlSocket(port, token)
  const next = createMessageReader(socket)
  await next()
  socket.send(JSON.stringify({ id: 1, ...command }))
  const reply = (await next()) as Extract<Reply, { result: unknown }>
  socket.close()
  return reply.result as T
}

async function requestPairingCode(port: number, token = CONTROL_TOKEN): Promise<string> {
  return (await sendCommand<PairingOffer>(port, { command: 'pair' }, token)).code
}

async function redeemPairingCode(port: number, code: string, more: object = {}): Promise<PairingReply> {
  const body = JSON.stringify({ code, name: 'Phone', ...more })
  const response = await fetch(`http://127.0.0.1:${port}${PAIRING_PATH}`, { method: 'POST', body })
  return (await response.json()) as PairingReply
}

async function pairDevice(
  port: number,
  issuerToken = CONTROL_TOKEN,
): Promise<{ token: string; name: string }> {
  return (await redeemPairingCode(port, await requestPairingCode(port, issuerToken))) as {
    token: string
    name: string
  }
}

test('a pairing code pairs one device once, and the device token is not stored in plaintext', async (t) => {
  const { port, saved } = await startControlServer(t)
  const code = await requestPairingCode(port)
  // Enter the code as a user might type it: grouped and in lowercase.
  const phone = (await redeemPairingCode(port, formatPairingCode(code).toLowerCase())) as {
    token: string
    name: string
  }
  assert.equal(phone.name, 'Phone')
  assert.deepEqual(await redeemPairingCode(port, code), { refused: 'used' })
  const { devices } = await sendCommand<{ devices: DeviceRow[] }>(port, { command: 'devices' }, phone.token)
  assert.deepEqual(
    devices.map(({ name, current, connected }) => ({ name, current, connected })),
    [{ name: 'Phone', current: true, connected: true }],
  )
  assert.ok(!JSON.stringify(saved).includes(phone.token))
  // Pairing again with an existing token keeps the same device.
  assert.deepEqual(
    await redeemPairingCode(port, await requestPairingCode(port), { token: phone.token }),
    phone,
  )
  assert.equal((await pairDevice(port)).name, 'Phone 2')
})

test('a pairing code expires after two minutes, and a client has five attempts', async (t) => {
  const { port, clock } = await startControlServer(t)
  assert.deepEqual(await redeemPairingCode(port, '00000000'), { refused: 'wrong' })
  const expired = await requestPairingCode(port)
  clock.now += 2 * 60_000
  assert.deepEqual(await redeemPairingCode(port, expired), { refused: 'late' })
  const code = await requestPairingCode(port)
  assert.deepEqual(await redeemPairingCode(port, expired), { refused: 'replaced' })
  const guess = `${code.slice(0, 7)}${code.endsWith('7') ? '8' : '7'}`
  for (let i = 0; i < 5; i++) assert.deepEqual(await redeemPairingCode(port, guess), { refused: 'wrong' })
  assert.deepEqual(await redeemPairingCode(port, code), { refused: 'tries' })
  assert.ok('token' in (await redeemPairingCode(port, await requestPairingCode(port))))
})

test('revoking a device closes its connections, invalidates its media URLs and revokes devices it paired', async (t) => {
  const { port, saved } = await startControlServer(t)
  const phone = await pairDevice(port)
  const thief = await pairDevice(port, phone.token)
  const other = await pairDevice(port)
  const thiefCode = await requestPairingCode(port, thief.token)
  const media = await requestMediaUrl(port, 0, thief.token)
  assert.equal((await httpGet(port, media.path)).code, 200)
  const sockets = [phone, thief].map(({ token }) => openControlSocket(port, token))
  await Promise.all(sockets.map((socket) => once(socket, 'open')))
  const closed = Promise.all(sockets.map((socket) => once(socket, 'close')))
  const { revoked } = await sendCommand<{ revoked: string[] }>(port, { command: 'revoke', device: 'Phone' })
  assert.deepEqual(revoked, ['Phone', 'Phone 2'])
  for (const [{ code }] of await closed) assert.equal(code, CLOSE.unauthorized)
  assert.equal((await httpGet(port, media.path)).code, 403)
  assert.deepEqual(await redeemPairingCode(port, thiefCode), { refused: 'wrong' })
  const [{ code }] = await once(openControlSocket(port, thief.token), 'close')
  assert.equal(code, CLOSE.unauthorized)
  assert.deepEqual(
    saved.at(-1)!.map(({ name }) => name),
    [other.name],
  )
})

test('a device that holds all media streams loses its newest one to another device', async (t) => {
  const { port } = await startControlServer(t)
  const [greedy, other] = [await pairDevice(port), await pairDevice(port)]
  const stalled = await requestMediaUrl(port, STALLED_FILE, greedy.token)
  const openStream = () => fetch(`http://127.0.0.1:${port}${stalled.path}`)
  const streams: Response[] = []
  for (let i = 0; i < 32; i++) streams.push(await openStream())
  await assert.rejects(openStream())
  const closed = streams.map((stream, i) => stream.text().catch(() => i))
  assert.equal((await httpGet(port, (await requestMediaUrl(port, 0, other.token)).path)).text, '0123456789')
  assert.equal(await Promise.race(closed), 31)
  // The other device's stream has ended, so its slot is free again.
  assert.equal((await openStream()).status, 200)
})

test('rejects cross-origin pairing requests without consuming the code', async (t) => {
  const { port } = await startControlServer(t)
  const code = await requestPairingCode(port)
  const response = await fetch(`http://127.0.0.1:${port}${PAIRING_PATH}`, {
    method: 'POST',
    headers: { origin: 'http://evil.example' },
    body: JSON.stringify({ code, name: '' }),
  })
  assert.equal(response.status, 403)
  assert.ok('token' in (await redeemPairingCode(port, code)))
})
