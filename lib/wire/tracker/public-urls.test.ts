// Tests the announce URLs that follow from `--public-url`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isPublicUrl, publicAnnounceUrls } from './public-urls.ts'

for (const [values, expected] of [
  ['t.example', 'udp://t.example:6969 http://t.example:8168 ws://t.example:8168'],
  ['[2001:db8::1]', 'udp://[2001:db8::1]:6969 http://[2001:db8::1]:8168 ws://[2001:db8::1]:8168'],
  ['https://t.example/', 'udp://t.example:6969 https://t.example wss://t.example'],
  ['http://t.example:81/bt/announce', 'udp://t.example:6969 http://t.example:81/bt ws://t.example:81/bt'],
  ['udp://t.example:80', 'udp://t.example:80 http://t.example:8168 ws://t.example:8168'],
  ['https://t.example udp://u.example:80/announce', 'udp://u.example:80 https://t.example wss://t.example'],
] as const)
  test(`announce URLs for ${values}`, () => {
    assert.ok(values.split(' ').every(isPublicUrl))
    assert.deepEqual(
      publicAnnounceUrls(values.split(' '), [{ udpPort: 6969, httpPort: 8168 }]),
      expected.split(' ').map((url) => `${url}/announce`),
    )
  })

test('rejects values that would give an unusable or secret announce URL', () => {
  for (const text of [
    '',
    'a b',
    't.example:80',
    'udp://t.example',
    'ftp://t',
    'http://u:p@t',
    'http://t?k=1',
    'http://',
  ])
    assert.ok(!isPublicUrl(text), text)
})
