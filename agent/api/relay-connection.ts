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
import { WebSocket } from 'ws'
import type { Network } from '../network/network.ts'
import { PAIRING_CODE_TTL_MS } from './auth/pairing.ts'
import { RelaySession, type RelaySessionOptions } from './relayed-session.ts'

/** Maximum number of concurrent relayed sessions. */
const MAX_RELAYED_SESSIONS = 64
/** Initial reconnect delay in milliseconds. It doubles after each failed attempt. */
const MIN_RECONNECT_DELAY_MS = 500
const MAX_RECONNECT_DELAY_MS = 30_000
/** The agent reconnects if the relay sends no heartbeat or other message for this many milliseconds. */
const HEARTBEAT_TIMEOUT_MS = 2.5 * RELAY_HEARTBEAT_MS

export type RelayOptions = {
  readonly network: Network
  readonly sessionOptions: RelaySessionOptions
  /**
   * URLs of replicas or load balancers, as `wss://HOST:PORT/relay`. They are functions because a signed URL
   * must be regenerated for each attempt.
   */
  readonly relayUrlFactories: readonly (() => string)[]
  /**
   * Called when the relay connection is established, fails or is lost. Each failed retry calls it again.
   */
  readonly onConnectionStatus: (isConnected: boolean, reason: string) => void
}

export class RelayClient {
  private readonly options: RelayOptions
  private socket: WebSocket | null = null
  private readonly sessionsByChannel = new Map<number, RelaySession>()
  /** Public prefix (nameplate) of the current pairing code, or empty if there is none. */
  private pairingCodePrefix = ''
  private codePrefixExpiryTimer: NodeJS.Timeout | undefined
  /** The most recent `network` frame, which describes the client of the next `open` frame. */
  private nextClient = { channel: 0, network: '' }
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
  registerPairingCode(code: string): void {
    this.pairingCodePrefix = code.slice(0, NAMEPLATE_LENGTH)
    this.sendPairingCodePrefix()
    // Unregister the prefix when the pairing code expires. A stale prefix could collide with another agent's
    // code.
    clearTimeout(this.codePrefixExpiryTimer)
    this.codePrefixExpiryTimer = setTimeout(() => {
      this.pairingCodePrefix = ''
      this.sendPairingCodePrefix()
    }, PAIRING_CODE_TTL_MS).unref()
  }

  private sendPairingCodePrefix(): void {
    if (this.isConnected)
      this.sendFrame(FRAME_KIND.nameplate, 0, new TextEncoder().encode(this.pairingCodePrefix))
  }

  private sendFrame(kind: number, channel: number, body: Uint8Array): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(encodeFrame(kind, channel, body))
  }

  private connectToRelay(): void {
    const { relayUrlFactories, sessionOptions, network } = this.options
    const url = relayUrlFactories[this.nextUrlIndex++ % relayUrlFactories.length]!()
    const agent = network.createHttpAgents()[/^wss:/i.test(url) ? 'https:' : 'http:']
    const socket = new WebSocket(url, AGENT_PROTOCOL, { agent })
    this.socket = socket
    socket.binaryType = 'arraybuffer'
    this.resetHeartbeatTimeout(socket)
    socket.onopen = () => socket.send(Uint8Array.from(publicKeyOf(sessionOptions.agentPrivateKey)))
    let isAuthenticated = false
    socket.onmessage = ({ data }) => {
      if (socket !== this.socket || typeof data === 'string') return
      this.resetHeartbeatTimeout(socket)
      const bytes = new Uint8Array(data as ArrayBuffer)
      if (isAuthenticated) return this.onFrame(bytes)
      const proof = noiseRespond(sessionOptions.agentPrivateKey, REGISTER_PROLOGUE, bytes)
      if (proof === null) return socket.close()
      isAuthenticated = true
      socket.send(Uint8Array.from(proof.message))
    }
    socket.onclose = ({ code, reason }) => this.onDisconnect(socket, code, reason)
    // A close event always follows an error.
    socket.onerror = () => {}
  }

  private resetHeartbeatTimeout(socket: WebSocket): void {
    clearTimeout(this.heartbeatOrReconnectTimer)
    this.heartbeatOrReconnectTimer = setTimeout(() => {
      this.onDisconnect(socket, 0, 'the relay timed out')
      socket.terminate()
    }, HEARTBEAT_TIMEOUT_MS)
  }

  private onFrame(bytes: Uint8Array): void {
    const frame = decodeFrame(bytes)
    if (frame === null) return
    const { kind, channel, body } = frame
    if (kind === FRAME_KIND.heartbeat && !this.isConnected) {
      this.isConnected = true
      this.reconnectDelayMs = 0
      this.options.onConnectionStatus(true, '')
      this.sendPairingCodePrefix()
    }
    if (kind === FRAME_KIND.network) this.nextClient = { channel, network: new TextDecoder().decode(body) }
    const session = this.sessionsByChannel.get(channel)
    if (
      kind === FRAME_KIND.open &&
      session === undefined &&
      this.sessionsByChannel.size < MAX_RELAYED_SESSIONS
    )
      this.openSession(channel, body)
    else session?.handleFrame(kind, body)
    if (kind === FRAME_KIND.end) this.sessionsByChannel.delete(channel)
  }

  private openSession(channel: number, handshakeBytes: Uint8Array): void {
    const sendFrame = (kind: number, body: Uint8Array): void => {
      this.sendFrame(kind, channel, body)
      if (kind === FRAME_KIND.end) this.sessionsByChannel.delete(channel)
    }
    const network = this.nextClient.channel === channel ? this.nextClient.network : ''
    const session = new RelaySession(handshakeBytes, network, this.options.sessionOptions, sendFrame)
    if (!session.isEnded) this.sessionsByChannel.set(channel, session)
  }

  private onDisconnect(socket: WebSocket, code: number, reason: string): void {
    if (socket !== this.socket || this.isStopped) return
    this.socket = null
    clearTimeout(this.heartbeatOrReconnectTimer)
    for (const session of this.sessionsByChannel.values()) session.closeWithoutEndFrame()
    this.sessionsByChannel.clear()
    // Reconnect immediately the first time, then back off. An authorization failure waits the maximum delay.
    const wait = code === CLOSE.unauthorized ? MAX_RECONNECT_DELAY_MS : this.reconnectDelayMs
    this.reconnectDelayMs = Math.min(
      Math.max(this.reconnectDelayMs * 2, MIN_RECONNECT_DELAY_MS),
      MAX_RECONNECT_DELAY_MS,
    )
    this.isConnected = false
    this.options.onConnectionStatus(false, reason || 'the relay is unreachable')
    this.heartbeatOrReconnectTimer = setTimeout(
      () => this.connectToRelay(),
      wait * (0.75 + Math.random() / 2),
    )
  }

  stop(): void {
    this.isStopped = true
    clearTimeout(this.codePrefixExpiryTimer)
    clearTimeout(this.heartbeatOrReconnectTimer)
    for (const session of this.sessionsByChannel.values()) session.closeWithoutEndFrame()
    this.socket?.close()
  }
}
