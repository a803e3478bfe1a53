// Tests the instructions that `skep agent pair` prints.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatPairingInstructions } from './pair.ts'

function instructionsFor(origin: string): string {
  const offer = { code: 'ABCDEFGH', expiresAt: 0, origins: [origin], local: false, controlHostFlag: '' }
  return formatPairingInstructions(offer, { hasColors: false, newCodeHint: '' })
}

test('a loopback URL needs a forwarded port, and has no QR code because a phone cannot open it', () => {
  for (const origin of [
    'http://127.0.0.1:5550',
    'http://localhost',
    'http://localhost/skep',
    'https://[::1]:5551',
  ]) {
    assert.match(instructionsFor(origin), /kubectl port-forward/)
    assert.doesNotMatch(instructionsFor(origin), /█/)
  }
  assert.match(instructionsFor('https://localhost.example'), /█/)
})
