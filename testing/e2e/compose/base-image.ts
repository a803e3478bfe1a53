// A substitute for the Dockerfile's base image `node:26-slim`, so that a build needs no image registry.

import { execFileSync } from 'node:child_process'
import { chmodSync, cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { bootstrapDebian } from '@skep/testing/tools/packages.ts'
import { installNpm, SYSTEM_PATH } from '../release/user.ts'

/** Fills `root` with Debian and this Node.js and npm. Returns the image's environment as NAME=VALUE. */
export async function writeBaseImage(root: string): Promise<string[]> {
  execFileSync('cp', ['-a', `${await bootstrapDebian()}/.`, root])
  chmodSync(root, 0o755)
  // The slim image lacks these too.
  for (const path of ['var/cache/apt', 'var/lib/apt/lists', 'usr/share/locale', 'usr/share/man'])
    rmSync(join(root, path), { recursive: true })
  cpSync(process.execPath, join(root, 'usr/local/bin/node'))
  installNpm(join(root, 'usr/local/lib/npm'), join(root, 'usr/local/bin'))
  const { NODE_EXTRA_CA_CERTS: certificates } = process.env
  if (certificates) cpSync(certificates, join(root, 'etc/extra-ca.pem'), { dereference: true })
  const registry = execFileSync('npm', ['config', 'get', 'registry'], { encoding: 'utf8' }).trim()
  return [
    `PATH=/usr/local/bin:${SYSTEM_PATH}`,
    `npm_config_registry=${registry}`,
    ...(certificates ? ['NODE_EXTRA_CA_CERTS=/etc/extra-ca.pem'] : []),
  ]
}
