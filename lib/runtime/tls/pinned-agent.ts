// An HTTPS agent with certificate pinning. It accepts exactly the pinned certificates, regardless of names
// and expiry. Rejects any other, even from the same CA, before sending any data.

import { X509Certificate } from 'node:crypto'
import { Agent, type AgentOptions, type RequestOptions } from 'node:https'
import type { Duplex } from 'node:stream'
import { connect, type TLSSocket } from 'node:tls'

/**
 * `pinnedCertificates` returns the pinned PEM certificates and is called for each connection. Only the first
 * certificate of a chain counts.
 */
export class PinnedAgent extends Agent {
  private readonly pinnedCertificates: () => readonly string[]

  constructor(pinnedCertificates: () => readonly string[], options: AgentOptions) {
    super(options)
    this.pinnedCertificates = pinnedCertificates
  }

  /**
   * Delivers the socket only through the callback. A returned socket would be written to before it is
   * verified.
   */
  override createConnection(
    options: RequestOptions,
    done?: (error: Error | null, stream: Duplex) => void,
  ): Duplex | null | undefined {
    const { host, port, timeout } = options
    const socket: TLSSocket = connect({
      host: host ?? 'localhost',
      port: Number(port),
      // The pin check below replaces CA verification.
      rejectUnauthorized: false,
      ...(timeout === undefined ? {} : { timeout }),
    })
    const failed = (error: Error): void => done?.(error, socket)
    socket.once('error', failed)
    socket.once('secureConnect', () => {
      const presented = socket.getPeerX509Certificate()
      if (
        presented !== undefined &&
        this.pinnedCertificates().some((pem) => isSameCertificate(pem, presented))
      ) {
        socket.off('error', failed)
        done?.(null, socket)
      } else
        socket.destroy(new Error(`the certificate of ${host}:${port} does not match the pinned certificate`))
    })
    return undefined
  }
}

function isSameCertificate(pem: string, presented: X509Certificate): boolean {
  try {
    return new X509Certificate(pem).raw.equals(presented.raw)
  } catch {
    return false
  }
}
