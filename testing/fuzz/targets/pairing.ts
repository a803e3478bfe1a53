// Fuzz targets for the agent's control port: pairing requests, pairing codes, commands and a damaged
// device list. Pairing must succeed only with the correct code.

import { PairingCodeState } from '@skep/agent/api/auth/pairing.ts'
import { ApiError, Form } from '@skep/agent/api/qbittorrent/form.ts'
import { decodeValue } from '@skep/agent/storage/schema/keys.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { readCommand } from '@skep/wire/agent/control.ts'
import {
  createPairingCode,
  formatPairingCode,
  readPairingCode,
  readPairingRequest,
} from '@skep/wire/agent/pairing.ts'
import { mutateText, randomBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_TEXT_LENGTH = 3000
const SAMPLE_DEVICE = { name: 'Phone', tokenHash: 'a'.repeat(43), pairedBy: null, pairedAt: 1, seenAt: 2 }
const SAMPLE_MULTIPART_BODY = ['name="upLimit"', 'name="torrents"; filename="a"']
  .map((disposition) => `--b\r\nContent-Disposition: form-data; ${disposition}\r\n\r\n1\r\n`)
  .join('')
  .concat('--b--')
const SAMPLE_COMMANDS = [
  { id: 1, command: 'revoke', device: 'Phone' },
  { id: 2, command: 'pair', key: 'a-random-key' },
  { id: 3, command: 'limit', torrents: ['a'.repeat(40)], down: 4096 },
  { id: 4, command: 'add', source: { kind: 'magnet', magnet: 'magnet:?xt=urn:btih:1' } },
]

export function pairingTargets(): FuzzTarget[] {
  const code = (random: Random): string => createPairingCode(randomBytes(random, 8))
  return [
    defineTarget('pairing requests', (random, keep) => {
      const good = { code: formatPairingCode(code(random)), name: 'Android, Chrome', token: 'b'.repeat(43) }
      const text = mutateText(random, JSON.stringify(good), MAX_TEXT_LENGTH)
      keep(text)
      const read = readPairingRequest(text)
      if (read !== null && /\p{C}/u.test(read.name))
        throw new Error('the device name contains terminal control characters')
    }),
    defineTarget('pairing codes', (random, keep) => {
      const pairing = new PairingCodeState()
      const { code: right } = pairing.issueCode(null, 0)
      const text = mutateText(random, random.below(2) === 0 ? right : formatPairingCode(right), 40)
      keep(text)
      const paired = typeof pairing.redeemCode(text, '', 0) !== 'string'
      if (paired !== (readPairingCode(text) === right))
        throw new Error(
          `a guess at the pairing code ${right} was wrongly ${paired ? 'accepted' : 'rejected'}`,
        )
    }),
    defineTarget('control commands', (random, keep) => {
      const text = mutateText(
        random,
        JSON.stringify(SAMPLE_COMMANDS[random.below(SAMPLE_COMMANDS.length)]),
        MAX_TEXT_LENGTH,
      )
      keep(text)
      readCommand(text)
    }),
    defineTarget('qBittorrent API forms', (random, keep) => {
      const text = mutateText(random, SAMPLE_MULTIPART_BODY, MAX_TEXT_LENGTH)
      keep(text)
      try {
        const type = random.below(4) === 0 ? '' : 'multipart/form-data; boundary=b'
        new Form(text, type, Buffer.from(text)).number('upLimit')
      } catch (error) {
        if (!(error instanceof ApiError)) throw error
      }
    }),
    defineTarget('device lists', (random, keep) => {
      const text = mutateText(random, JSON.stringify([SAMPLE_DEVICE, SAMPLE_DEVICE]), MAX_TEXT_LENGTH)
      keep(text)
      decodeValue('devices', Buffer.from(text))
    }),
  ]
}
