// Tests `skep ctl certs`, and `skep ctl` over HTTPS with the generated certificates.

import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { openCertificate } from '@skep/runtime/tls/certificates.ts'
import { startControlServer } from '../../admin/control/server.ts'
import { ctlCommand } from './main.ts'

function createTempFolder(t: TestContext): string {
  const folder = mkdtempSync(join(tmpdir(), 'skep-certs-'))
  t.after(() => rmSync(folder, { recursive: true }))
  return folder
}

async function runCtl(...args: string[]): Promise<{ code: number; out: string; err: string }> {
  let [out, err] = ['', '']
  const code = await ctlCommand(args, {
    environment: {},
    writeStdout: (text) => (out += text),
    writeStderr: (text) => (err += text),
  })
  return { code, out, err }
}

test('the CA is created once and reused, and private keys have mode 0600', async (t) => {
  const folder = createTempFolder(t)
  const { out } = await runCtl('certs', '--out', folder, 'r0', 'localhost', '--json')
  const { ca, certificates } = JSON.parse(out)
  assert.deepEqual(certificates[1].names, ['localhost', '127.0.0.1', '::1'])
  const certificateAuthority = readFileSync(ca, 'utf8')
  const before = readFileSync(certificates[0].cert, 'utf8')
  const second = await runCtl('certs', '--out', folder, 'r0', 'r1,10.0.0.2')
  assert.match(second.out, /Used the existing CA .*r0\.crt --tls-key .*r0\.key.*r1\.crt .*iPhone/s)
  assert.equal(readFileSync(ca, 'utf8'), certificateAuthority)
  assert.notEqual(readFileSync(certificates[0].cert, 'utf8'), before)
  const issued = new X509Certificate(readFileSync(join(folder, 'r1.crt')))
  assert(issued.verify(new X509Certificate(certificateAuthority).publicKey))
  assert.equal(issued.subjectAltName, 'DNS:r1, IP Address:10.0.0.2')
  for (const name of ['ca', 'r0', 'r1'])
    assert.equal(statSync(join(folder, `${name}.key`)).mode & 0o777, 0o600)
  // If only one of the CA's files exists, it must not be replaced by a new CA.
  rmSync(join(folder, 'ca.key'))
  await assert.rejects(runCtl('certs', '--out', folder, 'r0'), /only .*ca\.crt exists/)
  await assert.rejects(runCtl('certs', '--out', folder, 'r0', 'a b'), /"a b" is not a valid host name/)
  assert.equal(readFileSync(ca, 'utf8'), certificateAuthority)
})

test('HTTPS works with the right CA or a pinned certificate, and explains each TLS failure', async (t) => {
  const folder = createTempFolder(t)
  await runCtl('certs', '--out', folder, 'localhost', 'r0')
  await runCtl('certs', '--out', join(folder, 'other'), 'localhost')
  const at = (name: string): string => join(folder, name)
  writeFileSync(at('network.key'), 'k'.repeat(32))
  const serve = async (name: string | null): Promise<string> => {
    const certificate = name && (await openCertificate({ cert: at(`${name}.crt`), key: at(`${name}.key`) }))
    const server = await startControlServer({
      controlHost: '127.0.0.1',
      controlPort: 0,
      checkLiveness: () => ({ ok: true, reason: '' }),
      tokens: { authenticate: () => null, canJudge: async () => true, isStillValid: () => false },
      onAuditRecord: () => {},
      registerRoutes: () => {},
      tls: certificate ? { mode: 'required', certificate } : null,
    })
    t.after(async () => {
      if (certificate) certificate.stop()
      await server.stop()
    })
    return String(server.port)
  }
  const [local, r0, plain] = [await serve('localhost'), await serve('r0'), await serve(null)]
  // A token error proves that the TLS handshake succeeded.
  const tokenRejected = /rejected the token/
  const cases: [port: string, ca: string, says: RegExp][] = [
    [local, at('ca.crt'), tokenRejected],
    [r0, at('r0.crt'), tokenRejected],
    [r0, at('ca.crt'), /https:.* certificate for other host names\. Set --control-host/],
    [local, at('other/ca.crt'), /untrusted CA\. Select the right CA with --ca/],
    [local, 'system', /untrusted CA/],
    [plain, at('ca.crt'), /does not use TLS: it runs without --tls-cert/],
  ]
  for (const [port, ca, expected] of cases) {
    const { code, err } = await runCtl('status', '--data-dir', folder, '--control-port', port, '--ca', ca)
    assert.equal(code, 1)
    assert.match(err, expected)
  }
  const localFlags = ['--data-dir', folder, '--control-port', local]
  assert.match((await runCtl('status', ...localFlags)).err, tokenRejected, 'loopback clients need no TLS')
  await assert.rejects(runCtl('status', ...localFlags, '--ca', at('network.key')), /no PEM certificate found/)
})
