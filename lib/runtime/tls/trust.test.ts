// Tests adding a trusted CA, over real connections.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { createCertificateAuthority } from './certificate-authority.ts'
import { trustCaFile } from './trust.ts'

test('trusts a CA once it is added, and names the file in errors for a missing or invalid one', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-trust-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const ca = createCertificateAuthority('Skep test', 30)
  const server = createServer(ca.issue({ names: ['127.0.0.1'], days: 30 }), (_, response) => response.end())
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close())
  const request = (): Promise<Response> =>
    fetch(`https://127.0.0.1:${(server.address() as AddressInfo).port}/`)
  await assert.rejects(request())
  const path = join(folder, 'ca.pem')
  await assert.rejects(trustCaFile(path), /--ca .*ca\.pem: no such file/)
  writeFileSync(path, ca.pair.key)
  await assert.rejects(trustCaFile(path), /ca\.pem: no PEM certificate found/)
  writeFileSync(path, ca.pair.cert)
  await trustCaFile(path)
  assert.equal((await request()).status, 200)
})
