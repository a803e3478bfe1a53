// The agent's outbound connection to a tracker cluster's relay, through which paired devices can reach the
// agent from anywhere. If the replica fails, the agent connects to the next one immediately. The replica is
// trusted only to forward bytes, and the number of relayed sessions is limited.

import {
  AGENT_PROTOCOL,
  decodeFrame,
  encodeFrame,
  FRAME_KIND,
  NAMEPLATE_LENGTH,
  REGISTER_PROLOGUE,
  RELAY_HEARTBEAT_MS,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'
import { noiseRespond, publicKeyOf } from '@skep/wire/crypto/noise.ts'
import { PAIRING_CODE_TTL_MS } from './auth/pairing.ts'
import { RelaySession, type RelaySessionOptions } from './relayed-session.ts'

/** Maximum number of concurrent relayed sessions. */
const MAX_SESSIONS = 64
/** Initial reconnect delay in milliseconds. It doubles after each failed attempt. */
const MIN_RETRY_MS = 500
const MAX_RETRY_MS = 30_000
/** The replica is considered dead if no heartbeat or other message arrives for this long. */
const HEARTBEAT_TIMEOUT_MS = 2.5 * RELAY_HEARTBEAT_MS

export type RelayOptions = {
  readonly sessionOptions: RelaySessionOptions
  /**
   * URLs of replicas or load balancers, as `wss://HOST:PORT/relay`. They are functions because a signed URL
   * must be regenerated for each attempt.
   */
  readonly urls: readonly (() => string)[]
  /**
   * Called when the relay connection is established, fails or is lost. The same reason may be repeated.
   */
  readonly onStatus: (isConnected: boolean, reason: string) => void
}

export class RelayClient {
  private readonly options: RelayOptions
  private socket: WebSocket | null = null
  private readonly sessions = new Map<number, RelaySession>()
  /** Public prefix (nameplate) of the current pairing code, or empty if there is none. */
  private nameplate = ''
  private nameplateTimer: NodeJS.Timeout | undefined
  private nextUrlIndex = 0
  private reconnectDelayMs = 0
  private heartbeatOrReconnectTimer: NodeJS.Timeout | undefined
  private isConnected = false
  private isStopped = false

  constructor(options: RelayOptions) {
    this.options = options
    this.connectToRelay()
  }

  /** Registers a pairing code's prefix with the relay, so that clients with the code can reach this agent. */
  registerCode(code: string): void {
    this.nameplate = code.slice(0, NAMEPLATE_LENGTH)
    this.sendNameplate()
    // Unregister the prefix when the pairing code expires. A stale prefix could collide with another agent's
    // code.
    clearTimeout(this.nameplateTimer)
    this.nameplateTimer = setTimeout(() => {
      this.nameplate = ''
      this.sendNameplate()
    }, PAIRING_CODE_TTL_MS).unref()
  }

  private sendNameplate(): void {
    if (this.isConnected) this.sendFrame(FRAME_KIND.nameplate, 0, new TextEncoder().encode(this.nameplate))
  }

  private sendFrame(kind: number, channel: number, body: Uint8Array): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(encodeFrame(kind, channel, body))
  }

  private connectToRelay(): void {
    const { urls, sessionOptions } = this.options
    const socket = new WebSocket(urls[this.nextUrlIndex++ % urls.length]!(), AGENT_PROTOCOL)
    this.socket = socket
    socket.binaryType = 'arraybuffer'
    this.resetHeartbeatTimeout(socket)
    socket.onopen = () => socket.send(Uint8Array.from(publicKeyOf(sessionOptions.secret)))
    let isAuthenticated = false
    socket.onmessage = ({ data }) => {
      if (socket !== this.socket || typeof data === 'string') return
      this.resetHeartbeatTimeout(socket)
      const bytes = new Uint8Array(data as ArrayBuffer)
      if (isAuthenticated) return this.onFrame(bytes)
      const proof = noiseRespond(sessionOptions.secret, REGISTER_PROLOGUE, bytes)
      if (proof === null) return socket.close()
      isAuthenticated = true
      socket.send(Uint8Array.from(proof.message))
    }
    socket.onclose = ({ code, reason }) => this.onDisconnect(socket, code, reason)
    // The error event has no details, and a close event always follows.
    socket.onerror = () => {}
  }

  /** Restarts the heartbeat timeout. */
  private resetHeartbeatTimeout(socket: WebSocket): void {
    clearTimeout(this.heartbeatOrReconnectTimer)
    this.heartbeatOrReconnectTimer = setTimeout(() => {
      this.onDisconnect(socket, 0, 'the relay timed out')
      socket.close()
    }, HEARTBEAT_TIMEOUT_MS)
  }

  private onFrame(bytes: Uint8Array): void {
    const frame = decodeFrame(bytes)
    if (frame === null) return
    const { kind, channel, body } = frame
    if (kind === FRAME_KIND.heartbeat && !this.isConnected) {
      this.isConnected = true
      this.reconnectDelayMs = 0
      this.options.onStatus(true, '')
      this.sendNameplate()
    }
    const session = this.sessions.get(channel)
    if (kind === FRAME_KIND.open && session === undefined && this.sessions.size < MAX_SESSIONS)
      this.openSession(channel, body)
    else session?.handleFrame(kind, body)
    if (kind === FRAME_KIND.end) this.sessions.delete(channel)
  }

  private openSession(channel: number, first: Uint8Array): void {
    const sendFrame = (kind: number, body: Uint8Array): void => {
      this.sendFrame(kind, channel, body)
      if (kind === FRAME_KIND.end) this.sessions.delete(channel)
    }
    const session = new RelaySession(first, this.options.sessionOptions, sendFrame)
    if (!session.isEnded) this.sessions.set(channel, session)
  }

  private onDisconnect(socket: WebSocket, code: number, reason: string): void {
    if (socket !== this.socket || this.isStopped) return
    this.socket = null
    clearTimeout(this.heartbeatOrReconnectTimer)
    clearTimeout(this.nameplateTimer)
    for (const session of this.sessions.values()) session.closeSilently()
    this.sessions.clear()
    // Reconnect immediately the first time, then back off. An authorization failure waits the maximum delay.
    const wait = code === CLOSE.unauthorized ? MAX_RETRY_MS : this.reconnectDelayMs
    this.reconnectDelayMs = Math.min(Math.max(this.reconnectDelayMs * 2, MIN_RETRY_MS), MAX_RETRY_MS)
    this.isConnected = false
    this.options.onStatus(false, reason || 'the relay is unreachable')
    this.heartbeatOrReconnectTimer = setTimeout(
      () => this.connectToRelay(),
      wait * (0.75 + Math.random() / 2),
    )
  }

  stop(): void {
    this.isStopped = true
    clearTimeout(this.heartbeatOrReconnectTimer)
    for (const session of this.sessions.values()) session.closeSilently()
    this.socket?.close()
  }
}
