// Test torrents built in memory, and a minimal BEP 3 seeder for them. Neither uses the agent's storage code,
// so a test can choose any file name and decide exactly which pieces the agent can download.

import { hash } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { encode } from '@skep/wire/bittorrent/bencode.ts'

/** The default piece length. It is one block, so that a piece is never partially downloaded. */
export const PIECE_BYTES = 16 * 1024

const HANDSHAKE_BYTES = 68
const [UNCHOKE, HAVE, REQUEST, PIECE] = [1, 4, 6, 7]

export type TestTorrent = {
  readonly infoHash: string
  readonly name: string
  readonly pieceBytes?: number
  /** The .torrent file. */
  readonly torrentFileBytes: Buffer
  /** The files in the torrent's order. `path` is relative to the download directory. */
  readonly files: readonly { readonly path: string; readonly data: Buffer }[]
  /** The contents of all files of the torrent, concatenated. */
  readonly data: Buffer
  /** For a huge torrent in which `data` repeats: the pieces that the seeder always offers. */
  readonly scatteredPieces?: readonly number[]
}

/** Returns the concatenated SHA-1 hashes of the pieces of `data`. */
export function pieceHashes(data: Buffer, pieceBytes = PIECE_BYTES): Buffer {
  const hashes: Buffer[] = []
  for (let at = 0; at < data.length; at += pieceBytes)
    hashes.push(hash('sha1', data.subarray(at, at + pieceBytes), 'buffer'))
  return Buffer.concat(hashes)
}

/**
 * Builds a v1 torrent: single-file from a buffer, multi-file from buffers by path. A different `source` gives
 * the same files another info-hash, as cross-seeding on two trackers does.
 */
export function testTorrent(
  name: string,
  content: Buffer | Record<string, Buffer>,
  source = '',
  pieceBytes = PIECE_BYTES,
  announce?: string,
): TestTorrent {
  const single = Buffer.isBuffer(content)
  const entries: [string, Buffer][] = single ? [[name, content]] : Object.entries(content)
  const data = Buffer.concat(entries.map(([, bytes]) => bytes))
  const layout = single
    ? { length: data.length }
    : { files: entries.map(([path, bytes]) => ({ length: bytes.length, path: path.split('/') })) }
  const info = { ...layout, name, 'piece length': pieceBytes, pieces: pieceHashes(data, pieceBytes), source }
  return {
    infoHash: hash('sha1', encode(info)),
    name,
    pieceBytes,
    torrentFileBytes: Buffer.from(encode({ ...(announce && { announce }), info })),
    files: entries.map(([path, bytes]) => ({ path: single ? path : `${name}/${path}`, data: bytes })),
    data,
  }
}

type SeededTorrent = {
  readonly data: Buffer
  readonly pieceBytes: number
  readonly scatteredPieces: readonly number[]
  readonly sockets: Set<Socket>
  offeredPieceCount: number
  sentBytes: number
}

export class Seeder {
  private readonly torrents = new Map<string, SeededTorrent>()
  private readonly sockets = new Set<Socket>()
  private readonly server = createServer({ noDelay: true }, (socket) => this.servePeerConnection(socket))

  static async open(): Promise<Seeder> {
    const seeder = new Seeder()
    await once(seeder.server.listen(0, '127.0.0.1'), 'listening')
    return seeder
  }

  /** The seeder's listen address as `HOST:PORT`. */
  get address(): string {
    return `127.0.0.1:${(this.server.address() as AddressInfo).port}`
  }

  /** Makes the first `pieces` pieces available, also to peers that are already connected. */
  offerPieces(
    { infoHash, data, pieceBytes = PIECE_BYTES, scatteredPieces = [] }: TestTorrent,
    pieces = Number.POSITIVE_INFINITY,
  ): void {
    const swarm = this.torrents.get(infoHash) ?? {
      data,
      pieceBytes,
      scatteredPieces,
      sockets: new Set(),
      offeredPieceCount: 0,
      sentBytes: 0,
    }
    this.torrents.set(infoHash, swarm)
    for (; swarm.offeredPieceCount < Math.min(pieces, data.length / pieceBytes); swarm.offeredPieceCount++)
      for (const socket of swarm.sockets) socket.write(encodePeerMessage(HAVE, [swarm.offeredPieceCount]))
  }

  /** Returns the payload bytes uploaded for a torrent. */
  sentBytes({ infoHash }: TestTorrent): number {
    return this.torrents.get(infoHash)?.sentBytes ?? 0
  }

  close(): void {
    this.server.close()
    for (const socket of this.sockets) socket.destroy()
  }

  private servePeerConnection(socket: Socket): void {
    let input = Buffer.alloc(0)
    let swarm: SeededTorrent | undefined
    this.sockets.add(socket)
    socket.on('error', () => {})
    socket.on('close', () => {
      this.sockets.delete(socket)
      swarm?.sockets.delete(socket)
    })
    socket.on('data', (chunk: Buffer) => {
      input = Buffer.concat([input, chunk])
      if (swarm === undefined) {
        if (input.length < HANDSHAKE_BYTES) return
        swarm = this.torrents.get(input.toString('hex', 28, 48))
        if (swarm === undefined) return void socket.destroy()
        swarm.sockets.add(socket)
        const handshake = Buffer.from(input.subarray(0, HANDSHAKE_BYTES)).fill(0, 20, 28).fill('s', 48)
        const haves = [...Array(swarm.offeredPieceCount).keys(), ...swarm.scatteredPieces].map((piece) =>
          encodePeerMessage(HAVE, [piece]),
        )
        socket.write(Buffer.concat([handshake, ...haves, encodePeerMessage(UNCHOKE, [])]))
        input = input.subarray(HANDSHAKE_BYTES)
      }
      while (input.length >= 4 && input.length >= 4 + input.readUInt32BE()) {
        const body = input.subarray(4, 4 + input.readUInt32BE())
        input = input.subarray(4 + body.length)
        if (body[0] !== REQUEST) continue
        const [piece, offset] = [body.readUInt32BE(1), body.readUInt32BE(5)]
        const block = swarm.data
          .subarray((piece * swarm.pieceBytes + offset) % swarm.data.length)
          .subarray(0, body.readUInt32BE(9))
        swarm.sentBytes += block.length
        socket.write(encodePeerMessage(PIECE, [piece, offset], block))
      }
    })
  }
}

function encodePeerMessage(
  id: number,
  uint32Fields: readonly number[],
  payload: Buffer = Buffer.alloc(0),
): Buffer {
  const head = Buffer.alloc(5 + 4 * uint32Fields.length)
  head.writeUInt32BE(head.length - 4 + payload.length)
  head[4] = id
  for (const [i, word] of uint32Fields.entries()) head.writeUInt32BE(word, 5 + 4 * i)
  return Buffer.concat([head, payload])
}
