// Benchmark: `npm run bench -- passkeys`, or `node load/bench/passkeys.ts [count]`. Sends forged passkeys
// through the real packet code, and times the verification of valid and invalid ones. Fails if a forged
// passkey is accepted, a peer is stored, or the timing reveals how much of a passkey is correct.
//
// With `--throughput [--rounds N] [--beside CHECKOUT]`, it instead compares the UDP throughput of real
// trackers with a million imported passkeys and without passkeys (rivals/passkey-throughput.ts).

import { randomBytes, randomFillSync } from 'node:crypto'
import { parseArgs } from 'node:util'
import { Authenticator } from '@skep/tracker/frontend/auth/authenticator.ts'
import { encodePasskey } from '@skep/tracker/frontend/auth/passkey.ts'
import { LocalReplica } from '@skep/tracker/frontend/http/local-replica.case.ts'
import { createPacketFixture } from '@skep/tracker/frontend/udp/packet-bench.case.ts'
import { UdpPasskeyChecker } from '@skep/tracker/frontend/udp/protocol/passkeys.ts'
import { Inbox } from '@skep/tracker/frontend/udp/socket/slots.ts'
import { addCredentialEntry } from '@skep/tracker/swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '@skep/tracker/swarm/credentials/credentials.ts'
import { settingsEntry } from '@skep/tracker/swarm/entries/entry.ts'
import { encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { comparePasskeyThroughput } from './rivals/passkey-throughput.ts'

const PASSKEY_COUNT = 1000
/** Verifications per timed block, and the number of blocks per case. */
const VERIFICATIONS_PER_BLOCK = 1000
const BLOCKS_PER_CASE = 2000
/**
 * Maximum relative timing difference between valid and invalid passkeys, in addition to the noise between two
 * valid ones.
 */
const MAX_TIMING_DIFFERENCE = 0.1

const print = (line: string): void => void process.stdout.write(`${line}\n`)
const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    throughput: { type: 'boolean' },
    rounds: { type: 'string', default: '15' },
    beside: { type: 'string', multiple: true, default: [] },
  },
})
if (flags.throughput === true)
  process.exit(
    (await comparePasskeyThroughput({ rounds: Number(flags.rounds), beside: flags.beside }, print)) ? 0 : 1,
  )

const forgedCount = Number(positionals[0] ?? 10_000_000)

/** Buffer of random numbers, refilled in bulk. */
const randomWords = new Uint32Array(1 << 16)
let nextRandomIndex = randomWords.length
function randomBelow(limit: number): number {
  if (nextRandomIndex === randomWords.length) {
    randomFillSync(randomWords)
    nextRandomIndex = 0
  }
  return randomWords[nextRandomIndex++]! % limit
}

const replica = new LocalReplica()
const { store } = replica
const passkeys = Array.from({ length: PASSKEY_COUNT }, (_, i) => {
  const name = `client ${i}`
  replica.applyEntry(
    addCredentialEntry({
      kind: 'passkey',
      name,
      createdAtSeconds: 1,
      proposalId: i,
      initialSigningKeyBytes: randomBytes(64),
    }),
  )
  const { generation: keyGeneration, signingKey } = readSigningKeys(store)
  const { number } = findCredentialByName(store, 'passkey', name)!
  return encodePasskey({ signingKey: signingKey!, keyGeneration, number, expirySeconds: 0, infoHash: null })
})
replica.applyEntry(settingsEntry({ passkeys: 'required' }))

const bench = createPacketFixture(replica.storeBuffers, { changeRingBuffers: replica.changeRingBuffers })
const ADDRESS = Uint8Array.of(8, 8, 8, 8)
bench.connectionIds.generateForAddress(new Int32Array(ADDRESS.buffer)[0]!, 0, 0, 0)
const connectionId = new DataView(
  Int32Array.of(bench.connectionIds.idLowWord, bench.connectionIds.idHighWord).buffer,
).getBigUint64(0)

const announceDatagram = (passkey: string): Uint8Array =>
  encodeRequest({
    kind: 'announce',
    connectionId,
    transactionId: 1,
    infoHash: randomBytes(20),
    peerId: randomBytes(20),
    downloaded: 0n,
    left: 1n,
    uploaded: 0n,
    event: 2,
    ip: 0,
    key: 1,
    numWant: -1,
    port: 6881,
    urlData: Buffer.from(`/announce?t=${passkey}`),
  })

/**
 * Returns a forged passkey: fully random, a valid number with a random MAC, or a valid passkey with one bit
 * flipped.
 */
function forgePasskey(): Buffer {
  const passkey = Buffer.from(passkeys[randomBelow(PASSKEY_COUNT)]!, 'base64url')
  const sort = randomBelow(3)
  if (sort === 2) passkey[randomBelow(20)]! ^= 1 << randomBelow(8)
  else for (let i = sort * 4; i < 20; i++) passkey[i] = randomBelow(256)
  return passkey
}

/** Returns how many forged passkeys did not get an error response. */
function countAcceptedForgeries(): number {
  const request = announceDatagram(passkeys[0]!)
  const at = request.length - 1 - passkeys[0]!.length
  let accepted = 0
  for (let i = 0; i < forgedCount; i++) {
    request.set(Buffer.from(forgePasskey().toString('base64url')), at)
    const response = bench.handle(request, ADDRESS, 6881)
    if (response === null || response[3] !== 3) accepted++
  }
  return accepted
}

/** Returns the median verification time in nanoseconds for each case. */
function measureVerificationNs(): Map<string, number> {
  const wrong = (offset: number): string => {
    const passkey = Buffer.from(passkeys[7]!, 'base64url')
    passkey[offset]! ^= 1
    return passkey.toString('base64url')
  }
  const judge = new UdpPasskeyChecker(store, new Authenticator(store))
  const cases = Object.entries({
    right: passkeys[7]!,
    'another valid passkey': passkeys[8]!,
    'first byte of the code wrong': wrong(4),
    'last byte of the code wrong': wrong(19),
    'unknown passkey number': wrong(2),
  }).map(([name, passkey]) => {
    const inbox = new Inbox(4, 1)
    const made = announceDatagram(passkey)
    inbox.bytes.set(made)
    inbox.lengths[14] = made.length
    return { name, inbox, seen: [] as number[] }
  })
  for (let round = 0; round < BLOCKS_PER_CASE; round++)
    for (const { inbox, seen } of cases.toSorted(() => randomBelow(3) - 1)) {
      const startedAt = process.hrtime.bigint()
      for (let i = 0; i < VERIFICATIONS_PER_BLOCK; i++) judge.authenticate(inbox, 0)
      if (round > BLOCKS_PER_CASE / 10)
        seen.push(Number(process.hrtime.bigint() - startedAt) / VERIFICATIONS_PER_BLOCK)
    }
  return new Map(cases.map(({ name, seen }) => [name, seen.sort((a, b) => a - b)[seen.length >> 1]!]))
}

const startedAt = performance.now()
const acceptedCount = countAcceptedForgeries()
const elapsedSeconds = (performance.now() - startedAt) / 1000
const storedPeerCount = store.peerCount + bench.pendingCount
print(
  `${forgedCount} forged passkeys in ${elapsedSeconds.toFixed(1)} s: ${acceptedCount} accepted, ${storedPeerCount} peers stored`,
)
const nsByCase = measureVerificationNs()
const validPasskeyNs = nsByCase.get('right')!
for (const [name, ns] of nsByCase)
  print(`${name}: ${ns.toFixed(0)} ns, ${(ns / validPasskeyNs).toFixed(3)} times a valid passkey`)
const timingNoise = Math.abs(nsByCase.get('another valid passkey')! / validPasskeyNs - 1)
const maxTimingDifference = Math.max(...[...nsByCase.values()].map((ns) => Math.abs(ns / validPasskeyNs - 1)))
const isConstantTime = maxTimingDifference <= MAX_TIMING_DIFFERENCE + timingNoise
print(
  `valid and invalid passkeys differ by ${(maxTimingDifference * 100).toFixed(1)} %, two valid ones by ${(timingNoise * 100).toFixed(1)} %`,
)
await replica.stop()
process.exit(acceptedCount === 0 && storedPeerCount === 0 && isConstantTime ? 0 : 1)
