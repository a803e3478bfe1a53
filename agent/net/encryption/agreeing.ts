// How two sides agree on message stream encryption before either names a torrent: keys behind which chance
// bytes stand, then the torrent under a name that only those understand who know its info_hash, then the way
// to go on, plain or encrypted. Refuses: peers that know no torrent of ours, and longer fillings than the
// protocol has.

import { randomBytes, randomInt } from 'node:crypto'
import type { Hearer, Messenger } from '../messenger.ts'
import { hashOf, KeyPair, type Keys, nameOf, PUBLIC_KEY_BYTES, streamsOf, veil } from './keys.ts'
import { EncryptedMessenger } from './messenger.ts'
import type { Rc4 } from './rc4.ts'

const FILLING_MOST_BYTES = 512
const HASH_BYTES = 20
/** Zeros by which the other side's stream is found. */
const CHECK_BYTES = 8
/** `crypto_provide` and `crypto_select`. */
const PLAIN = 1
const ENCRYPTED = 2

export type Agreed = {
  /** `first`: bytes that came already, decrypted; they are to be heard before any others. */
  agreed(messenger: Messenger, first: Buffer): void
  failed(reason: string): void
}

const filling = (): Buffer => randomBytes(randomInt(FILLING_MOST_BYTES + 1))

/** What both sides do: collects bytes until the next step has what it needs. */
abstract class Agreeing implements Hearer {
  protected readonly messenger: Messenger
  protected readonly result: Agreed
  protected readonly keys: Keys
  protected secret: Buffer = Buffer.alloc(0)
  protected here: Buffer = Buffer.alloc(0)
  /** Takes what it needs from `here`; false: there is not enough yet. */
  protected next: (() => boolean) | null = () => this.hearKey()

  constructor(messenger: Messenger, result: Agreed, keys: Keys) {
    this.messenger = messenger
    this.result = result
    this.keys = keys
    messenger.hears = this
  }

  protected abstract keyHeard(): void

  bytes(bytes: Buffer, from: number, to: number): void {
    this.here = Buffer.concat([this.here, bytes.subarray(from, to)])
    while (this.next?.()) {}
  }

  closed(reason: string): void {
    if (this.next !== null) this.result.failed(reason)
    this.next = null
  }

  protected fail(reason: string): false {
    this.next = null
    this.messenger.close()
    this.result.failed(reason)
    return false
  }

  private hearKey(): boolean {
    if (this.here.length < PUBLIC_KEY_BYTES) return false
    const secret = this.keys.secretWith(this.take(PUBLIC_KEY_BYTES))
    if (secret === null) return this.fail('invalid MSE public key')
    this.secret = secret
    this.keyHeard()
    return true
  }

  protected take(bytes: number): Buffer {
    const taken = this.here.subarray(0, bytes)
    this.here = this.here.subarray(bytes)
    return taken
  }

  /** Reads over the filling up to `mark`, and over the mark. */
  protected find(mark: Uint8Array): boolean {
    const at = this.here.indexOf(mark)
    if (at > FILLING_MOST_BYTES || (at < 0 && this.here.length > FILLING_MOST_BYTES + mark.length))
      return this.fail('the peer does not support MSE')
    if (at >= 0) this.take(at + mark.length)
    return at >= 0
  }

  protected decrypt(stream: Rc4, bytes: number): Buffer {
    const taken = this.take(bytes)
    stream.apply(taken, 0, taken.length)
    return taken
  }

  protected write(stream: Rc4, ...parts: readonly Uint8Array[]): void {
    const bytes = Buffer.concat(parts)
    stream.apply(bytes, 0, bytes.length)
    this.messenger.write(bytes)
  }

  /** `already`: was decrypted, and belongs before what is left. */
  protected goOn(way: number, reading: Rc4, writing: Rc4, already: Buffer): false {
    this.next = null
    const rest = this.here
    if (way === PLAIN) this.result.agreed(this.messenger, Buffer.concat([already, rest]))
    else {
      reading.apply(rest, 0, rest.length)
      const first = Buffer.concat([already, rest])
      this.result.agreed(new EncryptedMessenger(this.messenger, reading, writing), first)
    }
    return false
  }
}

const number = (value: number, bytes: 2 | 4): Buffer => {
  const buffer = Buffer.alloc(bytes)
  buffer.writeUIntBE(value, 0, bytes)
  return buffer
}

/** For who dialled. The other side chooses how to go on. */
export class Proposing extends Agreeing {
  private readonly infoHash: Uint8Array
  private readonly ways: number

  /** `always`: plain is not offered for what follows. */
  constructor(
    messenger: Messenger,
    infoHash: Uint8Array,
    always: boolean,
    result: Agreed,
    keys: Keys = new KeyPair(),
  ) {
    super(messenger, result, keys)
    this.infoHash = infoHash
    this.ways = always ? ENCRYPTED : PLAIN | ENCRYPTED
    messenger.write(Buffer.concat([this.keys.publicKey, filling()]))
  }

  protected keyHeard(): void {
    const { secret, infoHash } = this
    const { dialler, dialled } = streamsOf(secret, infoHash)
    this.messenger.write(Buffer.concat([hashOf('req1', secret), veil(nameOf(infoHash), secret)]))
    const more = filling()
    this.write(
      dialler,
      ...[Buffer.alloc(CHECK_BYTES), number(this.ways, 4)],
      ...[number(more.length, 2), more, number(0, 2)],
    )
    const check = new Uint8Array(CHECK_BYTES)
    dialled.apply(check, 0, CHECK_BYTES)
    this.next = () => {
      if (!this.find(check)) return false
      this.next = () => this.hearWay(dialler, dialled)
      return true
    }
  }

  private hearWay(dialler: Rc4, dialled: Rc4): boolean {
    if (this.here.length < 6) return false
    const said = this.decrypt(dialled, 6)
    const [way, fillingBytes] = [said.readUInt32BE(0), said.readUInt16BE(4)]
    if ((way !== PLAIN && way !== ENCRYPTED) || (way & this.ways) === 0 || fillingBytes > FILLING_MOST_BYTES)
      return this.fail('the peer selected an MSE method that was not offered')
    this.next = () => {
      if (this.here.length < fillingBytes) return false
      this.decrypt(dialled, fillingBytes)
      return this.goOn(way, dialled, dialler, Buffer.alloc(0))
    }
    return true
  }
}

/** For who was dialled. `find`: the info_hash of the torrent with that name; null: none of ours. */
export class Accepting extends Agreeing {
  private readonly torrentNamed: (name: Buffer) => Uint8Array | null
  private readonly always: boolean

  constructor(
    messenger: Messenger,
    torrentNamed: (name: Buffer) => Uint8Array | null,
    always: boolean,
    result: Agreed,
    keys: Keys = new KeyPair(),
  ) {
    super(messenger, result, keys)
    this.torrentNamed = torrentNamed
    this.always = always
  }

  protected keyHeard(): void {
    this.messenger.write(Buffer.concat([this.keys.publicKey, filling()]))
    const mark = hashOf('req1', this.secret)
    this.next = () => {
      if (!this.find(mark)) return false
      this.next = () => this.hearTorrent()
      return true
    }
  }

  private hearTorrent(): boolean {
    if (this.here.length < HASH_BYTES + CHECK_BYTES + 6) return false
    const infoHash = this.torrentNamed(veil(this.take(HASH_BYTES), this.secret))
    if (infoHash === null) return this.fail('unknown info-hash')
    const { dialler, dialled } = streamsOf(this.secret, infoHash)
    const said = this.decrypt(dialler, CHECK_BYTES + 6)
    const ways = said.readUInt32BE(CHECK_BYTES)
    const fillingBytes = said.readUInt16BE(CHECK_BYTES + 4)
    const way = (ways & PLAIN) !== 0 && !this.always ? PLAIN : ways & ENCRYPTED
    if (said.subarray(0, CHECK_BYTES).some((byte) => byte !== 0) || fillingBytes > FILLING_MOST_BYTES)
      return this.fail('invalid MSE handshake')
    if (way === 0) return this.fail('the peer offers no acceptable MSE method')
    this.next = () => {
      if (this.here.length < fillingBytes + 2) return false
      const firstBytes = this.decrypt(dialler, fillingBytes + 2).readUInt16BE(fillingBytes)
      this.next = () => this.hearFirst(way, firstBytes, dialler, dialled)
      return true
    }
    return true
  }

  /** It may have said something already, encrypted whatever the way is. */
  private hearFirst(way: number, bytes: number, dialler: Rc4, dialled: Rc4): boolean {
    if (this.here.length < bytes) return false
    const first = this.decrypt(dialler, bytes)
    const more = filling()
    this.write(dialled, Buffer.alloc(CHECK_BYTES), number(way, 4), number(more.length, 2), more)
    return this.goOn(way, dialler, dialled, first)
  }
}
