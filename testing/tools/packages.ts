// Other people's BitTorrent libraries, at the versions that runs compare with: fetched once by their
// registries' ordinary clients into the cache. Refuses: to change the system's own packages, and packages
// that fetch more while they are installed (their versions are overridden by ones that bring all they need).

import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { cached, keyOf } from './cache.ts'

export const LIBTORRENT_VERSION = '2.1.1'
/** The last whose module of uTP proxies still have. */
const ANACROLIX_VERSION = 'v1.59.1'
const RQBIT_VERSION = '9.1.0'
const BUILD_MS = 60 * 60_000
/** An unreachable index is given up after so long. */
const PIP_MS = 120_000

const PACKAGES = {
  name: 'webtorrent-clients',
  private: true,
  dependencies: { 'bittorrent-tracker': '11.2.3', webtorrent: '3.0.21', 'playwright-core': '1.66.0' },
  // These have no install script: node-datachannel 0.32 downloads its binary, ip-set 3 asks for pnpm by npx.
  overrides: { 'node-datachannel': '0.33.4', 'ip-set': '2.2.0' },
}

/** The folder whose node_modules has them. Rejects with npm's last words. */
export function webTorrentPackages(): Promise<string> {
  const json = JSON.stringify(PACKAGES)
  return cached(`webtorrent-${keyOf([json])}`, async (folder) => {
    writeFileSync(join(folder, 'package.json'), json)
    const done = spawnSync('npm', ['install', '--no-fund', '--no-audit', '--no-package-lock'], {
      cwd: folder,
      encoding: 'utf8',
      env: { ...process.env, PATH: `${dirname(process.execPath)}:${process.env.PATH}` },
    })
    if (done.status !== 0) throw new Error(done.stderr.trim().split('\n').at(-1))
  })
}

/** `torrent` of the Go module anacrolix/torrent. Rejects with the build's last words. */
export async function anacrolixProgram(): Promise<string> {
  const version = ANACROLIX_VERSION
  const folder = await cached(`anacrolix-torrent-${version}`, async (folder) => {
    process.stderr.write(`building anacrolix/torrent ${version} with go, once\n`)
    // uTP in C, which current compilers refuse, is not wanted.
    const env = { GOBIN: folder, CGO_ENABLED: '0' }
    build('go', ['install', `github.com/anacrolix/torrent/cmd/torrent@${version}`], env)
  })
  return join(folder, 'torrent')
}

/** The program of the crate rqbit, without its page. Rejects with the build's last words. */
export async function rqbitProgram(): Promise<string> {
  const folder = await cached(`rqbit-${RQBIT_VERSION}`, async (folder) => {
    process.stderr.write(`building rqbit ${RQBIT_VERSION} with cargo, once: some ten minutes\n`)
    const features = ['--no-default-features', '--features', 'default-tls']
    const args = ['install', `rqbit@${RQBIT_VERSION}`, '--locked', '--root', folder, ...features]
    build('cargo', args, {})
  })
  return join(folder, 'bin', 'rqbit')
}

function build(tool: string, args: readonly string[], env: NodeJS.ProcessEnv): void {
  const done = spawnSync(tool, args, { encoding: 'utf8', env: { ...process.env, ...env }, timeout: BUILD_MS })
  if (done.error !== undefined) throw done.error
  if (done.status !== 0) throw new Error(done.stderr.trim().split('\n').at(-1))
}

/** The folder of the package, for the Python that is here. */
export function libtorrentPackage(): Promise<string> {
  const run = (...args: string[]): string => {
    const done = spawnSync('python3', args, { encoding: 'utf8', timeout: PIP_MS })
    if (done.error !== undefined) throw done.error
    if (done.status !== 0) throw new Error(done.stderr.trim().split('\n').at(-1))
    return done.stdout.trim()
  }
  const python = run('-c', 'import sys; print("%d.%d" % sys.version_info[:2])')
  return cached(`libtorrent-${LIBTORRENT_VERSION}-python${python}`, async (folder) => {
    const quiet = ['--quiet', '--disable-pip-version-check', '--no-deps', '--only-binary', ':all:']
    run('-m', 'pip', 'install', ...quiet, '--target', folder, `libtorrent==${LIBTORRENT_VERSION}`)
    run('-c', `import sys; sys.path.insert(0, ${JSON.stringify(folder)}); import libtorrent`)
  })
}
