// What hostile peers do, one way each, by its name. All but `honest` and `slow` want a download to fail, to
// take for ever, to be wrong, or the client to end. Refuses: nothing that a peer can say; whom it is said to
// is checked in target.ts.

import { randomBytes } from 'node:crypto'
import { encode } from '@skep/wire/bencode.ts'
import { startLyingNode } from './dht.ts'
import {
  BITFIELD,
  CHOKE,
  EXTENDED,
  HAVE,
  INTERESTED,
  type Line,
  PIECE,
  PORT,
  REJECT,
  REQUEST,
  UNCHOKE,
  words,
} from './line.ts'
import { Serving } from './serving.ts'

export type Way = {
  /** A sentence for people. */
  readonly does: string
  /** What it does no honest client does: it must not be there in the end. */
  readonly gone?: true
  /** Its address is not let in again, either. */
  readonly banned?: true
  readonly fast?: true
  /** It only means who has nothing but a magnet link. */
  readonly magnet?: true
  /** It means who uses the DHT. */
  readonly dht?: true
  /** Dials its victim so often instead of waiting for it. */
  readonly dials?: number
  /** Calls itself as the other side does. */
  readonly mirrors?: boolean
  /** All connections have one peer_id. */
  readonly sameId?: boolean
  greeted(line: Line): void
  message?(line: Line, id: number, body: Buffer): void
}

const BLOCK_BYTES = 16 * 1024
const TWO_GIGABYTES = 2_000_000_000
const FLOOD = 2000

const whole = (line: Line, more = 0): Buffer => {
  const { piecesCount } = line.target
  const bits = Buffer.alloc(Math.ceil(piecesCount / 8) + more, 0xff)
  if (more === 0 && piecesCount % 8 > 0) bits[bits.length - 1] = 0xff << (8 - (piecesCount % 8))
  return bits
}
const seeds = (line: Line): void => {
  line.send(BITFIELD, whole(line))
  line.send(UNCHOKE)
}
/** Says it again and again while the connection lives and has room. */
const again = (line: Line, everyMs: number, say: () => void): void => {
  const timer = setInterval(() => {
    if (line.idle && line.alive) say()
  }, everyMs)
  line.socket.on('close', () => clearInterval(timer))
}
/** A seeder whose blocks are wrong as `spoil` says. */
const spoiling = (does: string, wrong: (number: number) => boolean): Way => {
  const garbage = randomBytes(BLOCK_BYTES)
  const serving = new Serving(Number.POSITIVE_INFINITY, (block, number) =>
    wrong(number) ? garbage.subarray(0, block.length) : block,
  )
  return {
    does,
    gone: true,
    banned: true,
    greeted: seeds,
    message: (line, id, body) => void (id === REQUEST && serving.request(line, body)),
  }
}
const IDS = { ut_metadata: 1, ut_pex: 2 }
/** `name`: called as the other side wants it; a number: as it is. */
const extended = (line: Line, name: keyof typeof IDS | number, said: Uint8Array): void =>
  line.send(EXTENDED, Buffer.from([typeof name === 'number' ? name : (line.notes.get(name) ?? 1)]), said)

/** BEP 9: a request for a part of the info dictionary is answered with what `part` makes of it. */
function answerMetadata(
  line: Line,
  id: number,
  body: Buffer,
  part: (from: number, to: number) => Uint8Array,
): void {
  const piece = Number(/5:piecei(\d+)e/.exec(body.toString('latin1'))?.[1] ?? -1)
  if (id !== EXTENDED || body[0] !== IDS.ut_metadata || piece < 0) return
  const { length } = line.target.info
  const from = piece * BLOCK_BYTES
  const head = encode({ msg_type: 1, piece, total_size: length })
  extended(line, 'ut_metadata', Buffer.concat([head, part(from, Math.min(from + BLOCK_BYTES, length))]))
}

type Ways = Record<string, (bytesPerSecond: number) => Way>

/** By name; a way is made when it is asked for, so that none costs another anything. */
export const WAYS: Ways = {
  honest: (bytesPerSecond) => {
    const serving = new Serving(bytesPerSecond)
    return {
      does: 'seeds, at the rate that it is told',
      greeted: (line) => {
        extended(line, 0, encode({ m: IDS, metadata_size: line.target.info.length }))
        seeds(line)
      },
      message: (line, id, body) => {
        if (id === REQUEST) serving.request(line, body)
        else answerMetadata(line, id, body, (from, to) => line.target.info.subarray(from, to))
      },
    }
  },
  garbage: () => spoiling('answers every request with garbage', () => true),
  'garbage-64': () => spoiling('answers one request in 64 with garbage', (number) => number % 64 === 63),
  unasked: () => ({
    does: 'sends blocks that nobody asked for, without end',
    gone: true,
    banned: true,
    greeted: (line) => {
      seeds(line)
      const block = randomBytes(BLOCK_BYTES)
      again(line, 5, () => {
        for (let i = 0; i < 32; i++) line.send(PIECE, words(i % line.target.piecesCount, 0), block)
      })
    },
  }),
  'huge-message': () => ({
    does: 'announces a message of 2 GB and sends it',
    gone: true,
    greeted: (line) => {
      seeds(line)
      line.raw(Buffer.concat([words(TWO_GIGABYTES), Buffer.from([PIECE])]))
      const some = Buffer.alloc(64 * 1024)
      again(line, 5, () => line.raw(some))
    },
  }),
  loris: () => ({
    does: 'answers a request with a byte a second',
    greeted: seeds,
    message: (line, id, body) => {
      if (id !== REQUEST || line.notes.has('asked')) return
      line.notes.set('asked', 1)
      line.raw(Buffer.concat([words(9 + BLOCK_BYTES), Buffer.from([PIECE]), body.subarray(0, 8)]))
      again(line, 1000, () => line.raw(Buffer.alloc(1)))
    },
  }),
  choke: () => ({
    does: 'has everything and chokes for ever',
    greeted: (line) => {
      line.send(BITFIELD, whole(line))
      line.send(CHOKE)
    },
  }),
  silent: () => ({ does: 'has everything, unchokes and never answers a request', greeted: seeds }),
  refuse: () => ({
    does: 'has everything, unchokes and refuses every request',
    fast: true,
    greeted: seeds,
    message: (line, id, body) => void (id === REQUEST && line.send(REJECT, body)),
  }),
  flood: () => ({
    does: `asks for ${FLOOD} blocks every 5 ms and reads none`,
    dials: 4,
    greeted: (line) => {
      line.send(INTERESTED)
      line.socket.pause()
      const one = Buffer.concat([words(13), Buffer.from([REQUEST]), words(0, 0, BLOCK_BYTES)])
      const many = Buffer.concat(Array.from({ length: FLOOD }, () => one))
      again(line, 5, () => line.raw(many))
    },
  }),
  bitfield: () => ({
    does: 'sends a bitfield that is too long, all bits set',
    gone: true,
    greeted: (line) => {
      line.send(BITFIELD, whole(line, 4096))
      line.send(UNCHOKE)
    },
  }),
  'out-of-range': () => ({
    does: 'has, asks for and sends pieces that do not exist',
    gone: true,
    banned: true,
    greeted: (line) => {
      seeds(line)
      const beyond = line.target.piecesCount
      again(line, 20, () => {
        line.sendNumbers(HAVE, beyond)
        line.sendNumbers(HAVE, 0xffffffff)
        line.sendNumbers(REQUEST, beyond, 0, BLOCK_BYTES)
        line.sendNumbers(REQUEST, 0, 0xfffffff0, BLOCK_BYTES)
        line.sendNumbers(REQUEST, 0, 0, 0xffffffff)
        line.send(PIECE, words(0xffffffff, 0xffffffff), Buffer.alloc(BLOCK_BYTES))
      })
    },
  }),
  duplicates: () => ({
    does: 'connects 100 times under one peer_id, and says a second handshake',
    dials: 100,
    sameId: true,
    greeted: (line) => {
      seeds(line)
      line.raw(Buffer.concat([Buffer.from('\x13BitTorrent protocol'), Buffer.alloc(48, 7)]))
    },
  }),
  mirror: () => ({
    does: 'calls itself by the peer_id of whom it speaks to',
    gone: true,
    mirrors: true,
    greeted: seeds,
  }),
  crowd: () => ({ does: 'connects 10,000 times and says a handshake', dials: 10_000, greeted: () => {} }),
  extensions: () => ({
    does: 'sends extension messages of a megabyte, nested without end, and of no known kind',
    gone: true,
    greeted: (line) => {
      seeds(line)
      extended(line, 0, Buffer.concat([Buffer.alloc(500_000, 'l'), Buffer.alloc(500_000, 'e')]))
      again(line, 50, () => {
        extended(line, 0, encode({ m: IDS, v: 'v'.repeat(900_000), reqq: -1, metadata_size: 2 ** 52 }))
        extended(line, 200, Buffer.alloc(1_000_000))
      })
    },
  }),
  pex: () => ({
    does: 'tells of thousands of peers that do not exist, by peer exchange',
    greeted: (line) => {
      seeds(line)
      extended(line, 0, encode({ m: IDS }))
      again(line, 100, () => {
        // Addresses of this very network, where nobody listens; and none of others'.
        const added = randomBytes(6 * 2000)
        for (let at = 0; at < added.length; at += 6) added.set([10, 99], at)
        extended(line, 'ut_pex', encode({ added, 'added.f': new Uint8Array(2000) }))
      })
    },
  }),
  dht: () => {
    const nodes = new Set<string>()
    return {
      does: 'is a node of the DHT that tells of nodes and peers that do not exist, and announces at random',
      dht: true,
      greeted: (line) => {
        const { localAddress = '', localPort = 0 } = line.socket
        if (!nodes.has(localAddress)) startLyingNode(localAddress, localPort)
        nodes.add(localAddress)
        seeds(line)
        line.send(PORT, Buffer.from([localPort >> 8, localPort & 255]))
      },
    }
  },
  metadata: () => ({
    does: 'serves a wrong info dictionary to whoever has only a magnet link',
    magnet: true,
    greeted: (line) => {
      seeds(line)
      extended(line, 0, encode({ m: IDS, metadata_size: line.target.info.length }))
    },
    message: (line, id, body) => answerMetadata(line, id, body, (from, to) => Buffer.alloc(to - from, 'd')),
  }),
  'metadata-bomb': () => ({
    does: 'says that the info dictionary has 2 GB',
    magnet: true,
    greeted: (line) => {
      seeds(line)
      extended(line, 0, encode({ m: IDS, metadata_size: TWO_GIGABYTES }))
    },
  }),
}
