// Fuzz targets for passkeys, request signatures, bearer tokens and client keys on a private tracker. Only an
// unmodified passkey of this cluster or an unmodified signed request may be admitted.

import { createHmac, hash } from 'node:crypto'
import { ConnectError } from '@connectrpc/connect'
import type { Random } from '@skep/testing/sim/random.ts'
import { parseBearerToken } from '@skep/tracker/admin/auth/guard.ts'
import { TokenAuthenticator } from '@skep/tracker/admin/auth/tokens.ts'
import { FEED_READERS } from '@skep/tracker/admin/control/shards.ts'
import { Authenticator } from '@skep/tracker/announce/auth/authenticator.ts'
import { deriveClientKeySecret, encodePasskey } from '@skep/tracker/announce/auth/passkey.ts'
import { PresentedCredential } from '@skep/tracker/announce/auth/presented-credential.ts'
import { readPasskeyCsv } from '@skep/tracker/commands/ctl/passkey-csv.ts'
import { TestSite } from '@skep/tracker/swarm/accounting/fixtures/site.ts'
import { addCredentialEntry, passkeyImportEntry } from '@skep/tracker/swarm/credentials/credential-entry.ts'
import { listCredentials, readSigningKeys } from '@skep/tracker/swarm/credentials/credentials.ts'
import { bootstrapEntry, settingsEntry } from '@skep/tracker/swarm/entries/entry.ts'
import { EntryApplier } from '@skep/tracker/swarm/machine/apply.ts'
import { ClientFilter, writeClientLists } from '@skep/tracker/swarm/table/client-lists.ts'
import { MAX_CLUSTER_VERSION } from '@skep/tracker/swarm/table/cluster-version.ts'
import { tableLimitsForMemory } from '@skep/tracker/swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '@skep/tracker/swarm/table/settings.ts'
import { allocateTableBuffers, Store } from '@skep/tracker/swarm/table/store.ts'
import {
  clientKeyLine,
  type Hmac,
  readClientKey,
  signedTarget,
  signedUrlData,
} from '@skep/wire/crypto/signing.ts'
import { CLIENT_LIST, ORIGIN_LIST } from '@skep/wire/tracker/setting-types.ts'
import { mutateBytes, mutateText } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_URL_LENGTH = 300
const ANNOUNCE_PACKET = new Uint8Array(98)
const NOW_UNIX_SECONDS = 1_800_000_000
const TOKEN = `skep_${'a1-_'.repeat(10)}xyz`
const IMPORTED_PASSKEY = '0123456789abcdef'.repeat(2)
const PASSKEY_CSV = `name,passkey\r\n"a, ""b""",${IMPORTED_PASSKEY}\nc , 12345678\nd,,3,0\ne,abcdefgh,,yes\n`
const PASSKEY_URL_FORMS = [
  '/announce?t=KEY',
  '/t/KEY/announce',
  '/KEY/announce',
  '/announce/KEY',
  '/announce.php?passkey=KEY',
]
const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()

/** Builds the state of a cluster that requires passkeys, with nine passkeys and one client key. */
function createClusterState(): {
  store: Store
  passkeys: string[]
  key: Parameters<typeof signedUrlData>[0]
} {
  const limits = tableLimitsForMemory(1 << 20, false)
  const store = new Store(allocateTableBuffers(limits, true))
  const log = new EntryApplier(store, { onChangesApplied: () => {}, onBatch: () => {} })
  const ids = { clusterId: '00112233445566778899aabbccddeeff', idKey: [1, 2] as const }
  const settings = { ...DEFAULT_SETTINGS, passkeys: 'required' as const }
  log.apply(
    bootstrapEntry({ ...ids, limits, settings, hashKey: [1, 2, 3, 4], clusterVersion: MAX_CLUSTER_VERSION }),
  )
  log.apply(settingsEntry(settings))
  const initialSigningKeyBytes = new Uint8Array(64).fill(7)
  for (let i = 0; i < 8; i++)
    log.apply(
      addCredentialEntry({
        kind: 'passkey',
        name: `t${i}`,
        createdAtSeconds: 1,
        proposalId: i,
        initialSigningKeyBytes,
      }),
    )
  log.apply(
    addCredentialEntry({
      kind: 'key',
      name: 'k',
      createdAtSeconds: 1,
      proposalId: 9,
      initialSigningKeyBytes,
    }),
  )
  const { generation: keyGeneration, signingKey, clientKeySecret } = readSigningKeys(store)
  const passkeys = listCredentials(store, 'passkey').map((passkey) =>
    encodePasskey({ ...passkey, signingKey: signingKey!, keyGeneration }),
  )
  const hashes = hash('blake2s256', IMPORTED_PASSKEY, 'base64')
  log.apply(
    passkeyImportEntry({ action: 'stage', id: 1, isFirst: true, names: ['i'], hashes, createdAtSeconds: 1 }),
  )
  log.apply(passkeyImportEntry({ action: 'commit', id: 1 }))
  passkeys.push(IMPORTED_PASSKEY)
  const key = listCredentials(store, 'key')[0]!
  return {
    store,
    passkeys,
    key: { ...key, secret: deriveClientKeySecret(clientKeySecret!, key) },
  }
}

function passkeyCsvTarget(): FuzzTarget {
  return defineTarget('passkey CSV files', (random, keep) => {
    const text = mutateText(random, PASSKEY_CSV, MAX_URL_LENGTH)
    keep(text)
    const lines = text.split(/\r\n?|\n/)
    readPasskeyCsv(text, (row) => {
      if (
        !(
          ((row.maxPeers ?? row.canDownload) === undefined ? /^[\w-]{8,64}$/ : /^([\w-]{8,64})?$/).test(
            row.passkey,
          ) &&
          lines
            .slice(row.line - 1)
            .join()
            .includes(row.passkey)
        )
      )
        throw new Error('a row has an invalid passkey or the wrong line number')
    })
  })
}

function siteTargets(): FuzzTarget[] {
  const site = new TestSite()
  const { store } = site
  site.applier.apply(settingsEntry({ presence: true }))
  site.announce({}, { event: 'started' }, { up: 1 }, { up: 2 })
  const lines = FEED_READERS.readOwnLines(store, '', 9).transfers
  const filter = new ClientFilter(store.control)
  return [
    defineTarget('feed cursors', (random, keep) => {
      const cursor = mutateText(random, random.pick(lines).cursor, MAX_URL_LENGTH)
      keep(cursor)
      try {
        FEED_READERS.readOwnLines(store, cursor, 9)
        FEED_READERS.listOwnSessions(store, cursor, random.below(3), 9)
      } catch (error) {
        if (!(error instanceof ConnectError)) throw error
      }
    }),
    defineTarget('client lists', (random, keep) => {
      const list = mutateText(random, '-qB,-TR3000-,A2', MAX_URL_LENGTH)
      keep(list)
      if (CLIENT_LIST.findError(list) !== null) return
      writeClientLists(store.control, ['', list, ''])
      const peerId = random.pick(['-qB5000-', '-TR3000-', 'A2-1-36-']).padEnd(20, 'x')
      const isListed = list !== '' && list.split(',').some((prefix) => peerId.startsWith(prefix))
      if (filter.rejects(new Int32Array(new TextEncoder().encode(peerId).buffer), 0) !== isListed)
        throw new Error('the filter disagrees with its list')
    }),
    defineTarget('origin lists', (random, keep) => {
      const list = mutateText(random, 'https://a.example,https://*.b.example:8443', MAX_URL_LENGTH)
      keep(list)
      if (list === '' || ORIGIN_LIST.findError(list) !== null) return
      writeClientLists(store.control, ['', '', list])
      if (list.split(',').some((entry) => filter.rejectsOrigin(entry.replace('*', 'www'))))
        throw new Error('the filter rejects an origin of its list')
      if (!filter.rejectsOrigin('null')) throw new Error('the filter allows an opaque origin')
    }),
  ]
}

export function credentialTargets(): FuzzTarget[] {
  const { store, passkeys, key } = createClusterState()
  const gate = new Authenticator(store, () => NOW_UNIX_SECONDS * 1000)
  const shown = new PresentedCredential()
  const words = new Int32Array(5)
  const tokens = new TokenAuthenticator()
  tokens.setRootTokens([TOKEN])
  const admits = (): boolean => gate.authenticate(shown, words, 0) === 'accepted'
  const byUdp = signedUrlData(key, ANNOUNCE_PACKET, '/announce', hmac)
  const url = (random: Random): string =>
    random.pick([...PASSKEY_URL_FORMS.map((form) => form.replace('KEY', random.pick(passkeys))), byUdp])
  return [
    defineTarget('passkeys in URL data', (random, keep) => {
      const bytes = mutateBytes(random, Buffer.from(url(random), 'latin1'), MAX_URL_LENGTH)
      keep(bytes)
      shown.parseBep41UrlData(bytes, bytes.length, ANNOUNCE_PACKET, 0, ANNOUNCE_PACKET.length)
      const text = Buffer.from(bytes).toString('latin1')
      const good = [...passkeys, byUdp.slice('/announce?'.length)].some((each) => text.includes(each))
      if (admits() && !good) throw new Error('a request without a valid passkey was accepted')
    }),
    passkeyCsvTarget(),
    ...siteTargets(),
    defineTarget('signed queries', (random, keep) => {
      const nonce = String(random.nextUint32()).padStart(16, 'n')
      const signed = signedTarget(key, '/announce?port=1', {
        hmac,
        atSeconds: NOW_UNIX_SECONDS,
        nonce,
      }).slice(10)
      const text = mutateText(random, signed, MAX_URL_LENGTH)
      keep(text)
      shown.parseSignedQuery('/announce', text, 0, text.length)
      if (admits() && text !== signed)
        throw new Error('a request was accepted with the signature of another request')
    }),
    defineTarget('authorization headers', (random, keep) => {
      const right = `Bearer ${TOKEN}`
      const text = mutateText(random, right, MAX_URL_LENGTH)
      keep(text)
      const given = parseBearerToken(text)
      if (given !== null && given !== TOKEN && tokens.authenticate(given) !== null)
        throw new Error('a wrong token was accepted')
    }),
    defineTarget('client keys', (random, keep) => {
      const line = clientKeyLine(key)
      const text = mutateText(random, line, MAX_URL_LENGTH)
      keep(text)
      const read = readClientKey(text)
      if (read !== null && readClientKey(clientKeyLine(read))?.number !== read.number)
        throw new Error('the client key changes in a parse and format round trip')
    }),
  ]
}
