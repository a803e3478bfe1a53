// One web UI session that arrives through the relay. The handshake uses the agent's static key (Noise) or a
// pairing code (CPace). All later traffic is encrypted, so the relay can neither read nor inject commands.
// Only device tokens are accepted: the local user's token must never leave the machine.

import {
  encodeEndBody,
  encodeKey,
  FRAME_KIND,
  PAIRING_CHANNEL,
  RELAY_CLOSE,
  SESSION_PROLOGUE,
  TARGET_KIND,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE, MAX_CONTROL_MESSAGE_BYTES } from '@skep/wire/agent/control-socket.ts'
import { type PairingReply, readPairingRequest } from '@skep/wire/agent/pairing.ts'
import { PUBLIC_SHARE_BYTES, SESSION_ID_BYTES, startExchange } from '@skep/wire/crypto/cpace.ts'
import { type Ciphers, deriveCiphers, noiseRespond, publicKeyOf } from '@skep/wire/crypto/noise.ts'
import { CLOSE_ABNORMAL, EncryptedChannel } from '@skep/wire/crypto/secure-channel.ts'
import { CommandError } from './auth/command-error.ts'
import type { DeviceRegistry, Principal } from './auth/devices.ts'
import type { ControlSocket } from './connection.ts'
import type { ConnectionHandlers } from './server.ts'

/** Timeout for the client's first encrypted message, in milliseconds. */
const FIRST_MESSAGE_TIMEOUT_MS = 10_000
/** A session's first message is parsed as a pairing request only if it is at most this long. */
const MAX_PAIRING_REQUEST_LENGTH = 4096
/**
 * The session is closed if more than this many bytes are buffered. A full snapshot of many torrents fits
 * easily.
 */
const MAX_SEND_BUFFER_BYTES = 64 * 1024 * 1024
/** The WebSocket close code for a normal closure (RFC 6455, section 7.4.1). */
const CLOSE_NORMAL = 1000

export type RelaySessionOptions = {
  /** The agent's static private key. */
  readonly agentPrivateKey: Uint8Array
  /** The agent's display name. */
  readonly agentName: string
  readonly devices: DeviceRegistry
  readonly now: () => number
  /** Attaches the authenticated session to the control server, and returns its message and close handlers. */
  readonly attachToControlServer: (principal: Principal, socket: ControlSocket) => ConnectionHandlers
}

export class RelaySession {
  private readonly options: RelaySessionOptions
  private readonly clientNetwork: string
  private readonly sendFrame: (kind: number, body: Uint8Array) => void
  private encryptedChannel: EncryptedChannel | null = null
  private connectionHandlers: ConnectionHandlers | null = null
  /** The pairing code used for the handshake, or null if the agent's key was used. */
  private pairingCode: string | null = null
  private hasReceivedFirstMessage = false
  isEnded = false
  private readonly firstMessageTimer: NodeJS.Timeout

  /**
   * `first` is a `TARGET_KIND` byte followed by the client's handshake message. `clientNetwork` is the
   * relay's key for the client's network, or ''.
   */
  constructor(
    first: Uint8Array,
    clientNetwork: string,
    options: RelaySessionOptions,
    send: (kind: number, body: Uint8Array) => void,
  ) {
    this.options = options
    this.clientNetwork = clientNetwork
    this.sendFrame = send
    this.firstMessageTimer = setTimeout(
      () => this.sendEndFrameAndClose(CLOSE.unauthorized, 'handshake timed out'),
      FIRST_MESSAGE_TIMEOUT_MS,
    )
    if (first[0] === TARGET_KIND.key) this.handshakeWithAgentKey(first.subarray(1))
    else this.handshakeWithPairingCode(first.subarray(1))
  }

  private handshakeWithAgentKey(message: Uint8Array): void {
    const handshake = noiseRespond(this.options.agentPrivateKey, SESSION_PROLOGUE, message)
    if (handshake === null) {
      this.sendEndFrameAndClose(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.sendFrame(FRAME_KIND.data, handshake.message)
    this.openEncryptedChannel(handshake.ciphers)
  }

  private handshakeWithPairingCode(payload: Uint8Array): void {
    const offered = this.options.devices.beginPairingHandshake(
      { route: 'relayPrefix', network: this.clientNetwork },
      this.options.now(),
    )
    if ('refused' in offered) {
      this.sendEndFrameAndClose(RELAY_CLOSE.code, offered.refused)
      return
    }
    this.pairingCode = offered.code
    const [session, peerShare] = [payload.slice(0, SESSION_ID_BYTES), payload.slice(SESSION_ID_BYTES)]
    const channel = new TextEncoder().encode(PAIRING_CHANNEL)
    const shared = startExchange({ password: offered.code, channel, session, isInitiator: false })
    const secret = peerShare.length === PUBLIC_SHARE_BYTES ? shared.finish(peerShare) : null
    if (secret === null) {
      this.sendEndFrameAndClose(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.sendFrame(FRAME_KIND.data, shared.share)
    this.openEncryptedChannel(deriveCiphers(secret, channel, false))
  }

  private openEncryptedChannel(ciphers: Ciphers): void {
    const encrypted = new EncryptedChannel({
      ciphers,
      maxMessageBytes: MAX_CONTROL_MESSAGE_BYTES,
      send: (record) => this.sendFrame(FRAME_KIND.data, record),
      onMessage: (text) => this.onMessage(text),
      onClose: (code, reason) => {
        // A wrong pairing code yields a different session key, so the first record fails to decrypt.
        const isWrongCode =
          code === CLOSE_ABNORMAL &&
          this.pairingCode !== null &&
          !this.hasReceivedFirstMessage &&
          !this.isEnded
        if (isWrongCode) this.sendEndFrameAndClose(RELAY_CLOSE.code, 'wrong')
        else this.sendEndFrameAndClose(code === CLOSE_ABNORMAL ? CLOSE.malformed : code, reason)
      },
    })
    this.encryptedChannel = encrypted
  }

  /** Handles a frame received on this session's channel. */
  handleFrame(kind: number, body: Uint8Array): void {
    if (kind === FRAME_KIND.data) this.encryptedChannel?.receive(body)
    else if (kind === FRAME_KIND.end) this.closeWithoutEndFrame()
  }

  private onMessage(text: string): void {
    if (this.connectionHandlers !== null) {
      this.connectionHandlers.receive(text)
      return
    }
    if (this.hasReceivedFirstMessage) return
    this.hasReceivedFirstMessage = true
    clearTimeout(this.firstMessageTimer)
    const request = text.length > MAX_PAIRING_REQUEST_LENGTH ? null : readPairingRequest(text)
    if (request !== null) void this.pairDeviceAndClose({ ...request, code: this.pairingCode ?? request.code })
    else if (this.pairingCode === null) this.authenticateAndAttach(text)
    else this.encryptedChannel!.close(CLOSE.malformed, 'a pairing request must be JSON with code and name')
  }

  private async pairDeviceAndClose(request: Parameters<DeviceRegistry['pair']>[0]): Promise<void> {
    const { devices, now, agentName, agentPrivateKey } = this.options
    try {
      const client = { route: 'relayKey', network: this.clientNetwork } as const
      const reply: PairingReply = await devices.pair(
        request,
        this.pairingCode === null ? client : null,
        now(),
      )
      this.encryptedChannel!.send(
        JSON.stringify({ ...reply, agent: agentName, key: encodeKey(publicKeyOf(agentPrivateKey)) }),
      )
      this.encryptedChannel!.close(CLOSE_NORMAL, '')
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      this.encryptedChannel!.close(CLOSE.busy, error.message)
    }
  }

  private authenticateAndAttach(token: string): void {
    const principal = this.options.devices.findPrincipal(token)
    const encrypted = this.encryptedChannel!
    if (principal === null) {
      encrypted.close(CLOSE.unauthorized, 'this device is not paired')
      return
    }
    this.connectionHandlers = this.options.attachToControlServer(principal, {
      send: (text) => {
        if (encrypted.bufferedAmount > MAX_SEND_BUFFER_BYTES)
          this.sendEndFrameAndClose(CLOSE.busy, 'send buffer limit exceeded')
        else encrypted.send(text)
      },
      get bufferedAmount() {
        return encrypted.bufferedAmount
      },
      close: (code, reason) => encrypted.close(code, reason),
    })
  }

  /** Sends the close code and reason to the client, and closes the session. */
  private sendEndFrameAndClose(code: number, reason: string): void {
    if (this.isEnded) return
    this.sendFrame(FRAME_KIND.end, encodeEndBody(code, reason))
    this.closeWithoutEndFrame()
  }

  /** Closes the session without notifying the client. */
  closeWithoutEndFrame(): void {
    if (this.isEnded) return
    this.isEnded = true
    clearTimeout(this.firstMessageTimer)
    this.encryptedChannel?.abort()
    this.connectionHandlers?.onClose()
  }
}
