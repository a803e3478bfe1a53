// Tests that the image builder matches the Dockerfile, and that the system's tar reads its archives. The
// `release` and `kube` suites run the image.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { after, test } from 'node:test'
import { type Entry, writeImage, writeTar } from './archive.ts'
import { DATA_DIR, findSharedLibraries, imageConfig, USER_ID } from './image.ts'
import { ROOT } from './version.ts'

const tempDir = mkdtempSync(join(tmpdir(), 'skep-image-test-'))
after(() => rmSync(tempDir, { recursive: true }))
const dockerfile = readFileSync(join(ROOT, 'Dockerfile'), 'utf8')

test('the Dockerfile sets the same configuration as the builder', () => {
  const from = dockerfile.slice(dockerfile.lastIndexOf('\nFROM '))
  const config = imageConfig('0.4.0', '')
  assert.match(
    from,
    new RegExp(`^ENTRYPOINT ${quoted(JSON.stringify(config.Entrypoint).replace(',', ', '))}$`, 'm'),
  )
  assert.match(from, new RegExp(`^USER ${USER_ID}:${USER_ID}$`, 'm'))
  assert.match(from, new RegExp(`^VOLUME ${DATA_DIR}$`, 'm'))
  assert.match(from, /^HEALTHCHECK NONE$/m)
  const ports = /^EXPOSE (.+)$/m.exec(from)![1]!.split(' ')
  assert.deepEqual(ports, Object.keys(config.ExposedPorts))
  const env = /^ENV (.+)$/m.exec(from)![1]!.split(' ')
  assert.deepEqual(
    env,
    config.Env.filter((line) => !line.startsWith('PATH=')),
  )
  for (const [label, value] of Object.entries(config.Labels))
    if (!/\.(version|revision)$/.test(label)) assert.ok(from.includes(`${label}="${value}"`), label)
})

test('archives are deterministic and readable by tar', async () => {
  const long = `${'folder/'.repeat(50)}file`
  const entries: Entry[] = [
    { kind: 'folder', path: 'data', mode: 0o755, owner: USER_ID },
    { kind: 'bytes', path: 'data/one', mode: 0o600, bytes: Buffer.from('one') },
    { kind: 'bytes', path: long, mode: 0o644, bytes: Buffer.alloc(1000, 1) },
    { kind: 'link', path: 'link', target: 'data/one', mode: 0o777 },
  ]
  const path = join(tempDir, 'a.tar')
  assert.equal(await writeTar(path, entries), await writeTar(join(tempDir, 'b.tar'), entries))
  const listed = execFileSync('tar', ['tvf', path, '--numeric-owner'], { encoding: 'utf8' })
  assert.match(listed, /^drwxr-xr-x 10001\/10001\s+0 .* data\/$/m)
  assert.match(listed, /^-rw------- 0\/0\s+3 .* data\/one$/m)
  assert.match(listed, new RegExp(`^-rw-r--r-- 0/0\\s+1000 .* ${long}$`, 'm'))
  assert.match(listed, /link -> data\/one$/m)
})

test('image layers are named by their SHA-256', async () => {
  const path = join(tempDir, 'image.tar')
  await writeImage(
    path,
    'localhost/x:1',
    imageConfig('9.9.9', ''),
    [[{ kind: 'folder', path: 'tmp', mode: 0o1777 }]],
    'amd64',
  )
  execFileSync('tar', ['xf', path, '-C', tempDir])
  const [image] = JSON.parse(readFileSync(join(tempDir, 'manifest.json'), 'utf8'))
  const config = JSON.parse(readFileSync(join(tempDir, image.Config), 'utf8'))
  assert.deepEqual(image.RepoTags, ['localhost/x:1'])
  assert.equal(config.rootfs.diff_ids[0], `sha256:${image.Layers[0].slice(0, -4)}`)
  assert.equal(config.config.Labels['org.opencontainers.image.version'], '9.9.9')
  const digest = execFileSync('sha256sum', [join(tempDir, image.Layers[0])], { encoding: 'utf8' })
  assert.equal(digest.slice(0, 64), image.Layers[0].slice(0, 64))
})

test("a library from outside the loader's default folders moves to the C library's folder", (t) => {
  const expected = findSharedLibraries(process.execPath)
  const [path, realPath] = [...expected].find(([one]) => basename(one) === 'libm.so.6')!
  symlinkSync(realPath, join(tempDir, basename(path)))
  t.mock.property(process, 'env', { ...process.env, LD_LIBRARY_PATH: tempDir })
  assert.deepEqual(findSharedLibraries(process.execPath), expected)
})

function quoted(text: string): string {
  return text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&')
}
