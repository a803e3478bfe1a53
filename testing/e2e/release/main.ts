// Entry point of `npm run e2e -- release`. Builds the release, installs each artifact in an empty directory,
// and runs smoke.ts against it as a user without privileges, in a network namespace.

import assert from 'node:assert/strict'
import {
  chmodSync,
  chownSync,
  cpSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { canCreateNamespaces } from '@skep/testing/harness/namespaces.ts'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { setupTest, summarize } from '@skep/testing/harness/scenarios.ts'
import { enterSuite, skipSuite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { requireKubeTools } from '@skep/testing/tools/kube.ts'
import { unpackNpmPackage } from '@skep/testing/tools/packages.ts'
import { renderChart } from '../../../tools/chart/manifests.ts'
import type { ImageConfig } from '../../../tools/release/archive.ts'
import { buildImage } from '../../../tools/release/image.ts'
import { buildRelease } from '../../../tools/release/main.ts'
import { FILE_NAMES, HOST_ARCHITECTURE } from '../../../tools/release/names.ts'
import { OLDEST_NODE_VERSION, ROOT, VERSION } from '../../../tools/release/version.ts'
import { installNpm, SYSTEM_PATH, UNPRIVILEGED_ID, WITHOUT_PRIVILEGES } from './user.ts'

const TIMEOUT_MS = 300_000
const OLD_NODE = 'data:text/javascript,Object.defineProperty(process.versions,"node",{value:"20.0.0"})'

/** Runs a command and returns its output. Rejects if it fails. */
async function run(command: readonly string[], cwd: string, env = process.env): Promise<string> {
  const { code, out, err } = await runProgram(command, { cwd, env, timeoutMs: TIMEOUT_MS })
  if (code !== 0) throw new Error(`${command.join(' ')} exited with ${code}:\n${out}${err}`)
  return out
}

/** Runs a script of this folder in new namespaces, after the shell commands in `setup`. */
async function runIsolated(
  [script, ...args]: readonly string[],
  cwd: string,
  env: NodeJS.ProcessEnv,
  setup = ':',
) {
  const unshare = ['unshare', '--net', '--pid', '--fork', '--kill-child', '--mount-proc']
  const shell = ['sh', '-ec', `ip link set lo up; ${setup}; "$@"`, 'sh']
  await run([...unshare, ...shell, process.execPath, join(import.meta.dirname, script!), ...args], cwd, env)
}

/** `skep` is the command to test. */
function smokeTest(skep: readonly string[], cwd: string, env: NodeJS.ProcessEnv, setup?: string) {
  return runIsolated(['smoke.ts', ...skep], cwd, env, setup)
}

/** The artifacts, and the directories in which the scenarios install them. */
class Installations {
  readonly folder: string
  readonly dist: string
  /** The unpacked archive. Its Node.js also runs the npm package. */
  readonly archive: string

  constructor(folder: string) {
    this.folder = folder
    this.dist = join(folder, 'dist')
    this.archive = join(folder, `skep-${VERSION}`)
  }

  /** Creates an empty home directory for the user without privileges. */
  createHome(name: string): string {
    const home = mkdtempSync(join(this.folder, `${name}-`))
    chownSync(home, UNPRIVILEGED_ID, UNPRIVILEGED_ID)
    return home
  }

  /** Returns an environment in which the user has Node.js, npm and a global prefix in `home`. */
  async npmEnvironment(home: string): Promise<NodeJS.ProcessEnv> {
    installNpm(join(this.folder, 'npm'), join(home, 'tools'))
    const network = Object.entries(process.env).filter(([name]) =>
      /_proxy$|^NODE_EXTRA_CA_CERTS$/i.test(name),
    )
    return {
      ...Object.fromEntries(network),
      HOME: home,
      PATH: [
        join(home, 'bin'),
        join(home, 'tools'),
        join(this.archive, 'node_modules/.bin'),
        SYSTEM_PATH,
      ].join(':'),
      npm_config_prefix: home,
      npm_config_registry: (await run(['npm', 'config', 'get', 'registry'], ROOT)).trim(),
      npm_config_update_notifier: 'false',
    }
  }

  async sizeOf(path: string): Promise<string> {
    return `${Number.parseInt(await run(['du', '-sm', path], this.folder), 10)} MiB installed`
  }
}

/** Returns the folder that contains the oldest supported `node`. */
async function installOldestNode(): Promise<string> {
  return join(await unpackNpmPackage(`node-linux-${process.arch}@${OLDEST_NODE_VERSION}`), 'bin')
}

async function copyTree(folder: string): Promise<void> {
  const copy =
    'git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T -'
  await run(['sh', '-c', `${copy} | tar -x -C "$0"`, folder], ROOT)
}

/** Commits a copy of this tree to a new repository, and returns its URL for npm. */
async function createRepository(all: Installations): Promise<string> {
  const folder = all.createHome('repository')
  await copyTree(folder)
  const commit =
    'git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm test'
  await run([...WITHOUT_PRIVILEGES, 'sh', '-c', commit], folder, { PATH: SYSTEM_PATH, HOME: folder })
  return `git+file://${folder}`
}

/** Installs a copy of this tree with the oldest supported Node.js. */
async function testClone(all: Installations): Promise<void> {
  const home = mkdtempSync(join(all.folder, 'clone-'))
  await copyTree(home)
  const PATH = `${await installOldestNode()}:${process.env.PATH}`
  const env = { ...process.env, PATH, npm_config_local_prefix: undefined }
  await run(['npm', 'ci', '--prefer-offline', '--no-audit'], home, env)
  assert.equal(await run(['npx', '--call', 'node --version'], home, env), `${process.version}\n`)
  assert.match(await run(['npm', 'start', '--', '--help'], home, env), /Usage: skep start/)
  assert.equal(await run(['npx', 'skep', '--version'], home, env), `${VERSION}\n`)
}

async function testArchive(all: Installations): Promise<string> {
  const home = all.createHome('archive')
  const env = { PATH: SYSTEM_PATH }
  symlinkSync(join(all.archive, 'bin/skep'), join(home, 'skep'))
  const skep = [...WITHOUT_PRIVILEGES, join(home, 'skep')]
  await smokeTest(skep, home, env)
  assert.equal(await run([...skep, '--version'], home, env), `${VERSION}\n`)
  // These use the parts of the release that a tracker and an agent do not load at startup.
  assert.match(await run([...skep, 'operator', '--help'], home, env), /Usage: skep operator/)
  await run([...skep, 'bench', 'bridge', '--scripts', 'k6'], home, env)
  assert.match(readFileSync(join(home, 'k6/scenarios/steady.ts'), 'utf8'), /export/)
  const libraries = globSync(join(all.archive, 'bundle/*.cjs')).map((path) => `--require=${path}`)
  assert.ok(libraries.some((path) => path.endsWith('yaml.cjs')))
  await run([process.execPath, ...libraries, '--eval', '0'], home, env)
  return all.sizeOf(all.archive)
}

async function testGlobalInstall(all: Installations, ...source: string[]): Promise<string> {
  const home = all.createHome('global')
  const env = await all.npmEnvironment(home)
  await run([...WITHOUT_PRIVILEGES, 'npm', 'install', '--global', ...source], home, env)
  const size = await all.sizeOf(join(home, 'lib'))
  await smokeTest([...WITHOUT_PRIVILEGES, 'skep'], home, env)
  await assert.rejects(
    run([process.execPath, '--import', OLD_NODE, join(home, 'bin/skep')], home, env),
    /exited with 70:\nskep: cannot run on Node\.js 20\.0\.0; use Node\.js 26/,
  )
  return size
}

async function testGlobalInstallWithoutLinks(all: Installations, url: string): Promise<void> {
  const home = all.createHome('link')
  const install = [...WITHOUT_PRIVILEGES, 'npm', 'install', '--global', url]
  await assert.rejects(run(install, home, await all.npmEnvironment(home)), /add --install-links/)
  assert.deepEqual(globSync(['bin/*', 'lib/node_modules/*'], { cwd: home }), [])
}

async function testNpx(all: Installations, source: string): Promise<void> {
  const home = all.createHome('npx')
  const env = await all.npmEnvironment(home)
  const npx = [...WITHOUT_PRIVILEGES, 'npx', '--yes', '--package', source, 'skep']
  assert.equal(await run([...npx, '--version'], home, env), `${VERSION}\n`)
  await smokeTest(npx, home, { ...env, npm_config_offline: 'true' })
}

/**
 * Installs the package in an empty project, checks the types of the examples, and runs them and the command
 * on the oldest supported Node.js.
 */
async function testLibrary(all: Installations, source: string): Promise<void> {
  const home = all.createHome('library')
  const env = await all.npmEnvironment(home)
  await run([...WITHOUT_PRIVILEGES, 'npm', 'init', '--yes', '--init-type=module'], home, env)
  await run([...WITHOUT_PRIVILEGES, 'npm', 'install', source], home, env)
  cpSync(join(ROOT, 'examples'), home, { recursive: true })
  // This fails to compile if a declaration is missing and its type has become `any`.
  const misuse = `import { connectAgent, connectTracker } from 'skep'
    // @ts-expect-error
    connectTracker('').cluster.noSuchMethod()
    // @ts-expect-error
    void (await connectAgent('', { token: '' })).request({ command: 'no-such-command' })`
  writeFileSync(join(home, 'misuse.ts'), misuse)
  const flags = ['--noEmit', '--strict', '--module', 'nodenext', '--target', 'esnext']
  await run([join(ROOT, 'node_modules/.bin/tsc'), ...flags, ...globSync('*.ts', { cwd: home })], home, env)
  const node = join(await installOldestNode(), 'node')
  const cwd = mkdtempSync(join(home, 'run-'))
  await runIsolated(['examples.ts', node], cwd, env)
  await smokeTest([node, join(home, 'node_modules/skep/skep.js')], cwd, env)
  for (const proto of ['skep/tracker/v1/tracker', 'skep/cluster/v1/cluster', 'buf/validate/validate'])
    await run([process.execPath, '--eval', `require.resolve('skep/proto/${proto}.proto')`], home, env)
  await assert.rejects(
    run([process.execPath, '--import', OLD_NODE, 'download.ts'], home, env),
    /skep cannot run on Node\.js 20\.0\.0; use Node\.js 26/,
  )
}

/** Runs the image as a container engine would: with its own configuration, and a read-only root. */
async function testImage(all: Installations): Promise<string> {
  const archive = join(all.folder, 'image.tar')
  await buildImage({ output: archive, name: 'localhost/skep:dev' })
  const folder = mkdtempSync(join(all.folder, 'image-'))
  chmodSync(folder, 0o755)
  mkdirSync(join(folder, 'root'), { recursive: true })
  await run(['tar', '-xf', archive], folder)
  const readJson = (name: string) => JSON.parse(readFileSync(join(folder, name), 'utf8'))
  const [{ Config, Layers }] = readJson('manifest.json') as [{ Config: string; Layers: string[] }]
  for (const layer of Layers) await run(['tar', '-xf', layer, '-C', 'root'], folder)
  const size = await all.sizeOf(join(folder, 'root'))
  const { Entrypoint, Env, User, WorkingDir } = readJson(Config).config as ImageConfig
  const [uid, gid] = User.split(':')
  const mounts = `mkdir -p root/proc root/dev; mount --bind root root; mount --bind root/data root/data
    mount -t proc proc root/proc; mount --rbind /dev root/dev; mount -o remount,bind,ro root`
  const enter = ['unshare', '--root=root', `--wd=${WorkingDir}`, `--setuid=${uid}`, `--setgid=${gid}`]
  const env = Object.fromEntries(
    [...Env, 'SKEP_AGENT_DOWNLOAD_DIR=/data/files'].map((line) => line.split('=')),
  )
  await smokeTest([...enter, ...Entrypoint], folder, env, mounts)
  return size
}

/** The `kube` suite installs the charts' sources, so the packages must render the same objects. */
async function testCharts(all: Installations): Promise<void> {
  const { helm3, helm4 } = await requireKubeTools()
  const flags = ['--set', 'image.repository=registry.example/skep', '--include-crds']
  for (const [chart, name] of Object.entries(FILE_NAMES.charts))
    for (const helm of [helm3, helm4]) {
      const packaged = join(all.dist, name)
      await run([helm, 'lint', '--strict', packaged, ...flags.slice(0, 2)], all.folder)
      const rendered = await renderChart(helm, packaged, flags)
      assert.ok(rendered.includes(`registry.example/skep:${VERSION}`))
      assert.equal(rendered, await renderChart(helm, join(ROOT, 'charts', chart), flags))
    }
}

const { folder } = await enterSuite(
  suiteCommand('release', 'Build the release, then install and start each artifact. Needs Linux and root.'),
)
if (!canCreateNamespaces()) skipSuite('root', 'the release suite needs Linux namespaces')
chmodSync(folder, 0o755)
const all = new Installations(folder)
const packagePath = join(all.dist, FILE_NAMES.package)
const gitUrl = await createRepository(all)

const built = setupTest('the checksums match the artifacts', async () => {
  await buildRelease(all.dist)
  const checked = await run(['sha256sum', '--check', 'SHA256SUMS'], all.dist)
  assert.equal(checked.match(/: OK$/gm)?.length, 5)
  await run(['tar', '-xf', join(all.dist, FILE_NAMES.archive(HOST_ARCHITECTURE))], all.folder)
})

function testArtifact(name: string, check: (all: Installations) => Promise<unknown>): void {
  test(name, async (t) => {
    await built()
    summarize(t, await check(all))
  })
}

testArtifact('the archive runs from a read-only directory', testArchive)
testArtifact('the package runs after npm install --global', () => testGlobalInstall(all, packagePath))
testArtifact("the library's examples compile and run in an empty project", () =>
  testLibrary(all, packagePath),
)
testArtifact('the image runs with a read-only root', testImage)
testArtifact('the packaged charts render as their sources do', testCharts)
test('a clone runs after npm ci with the oldest supported Node.js', () => testClone(all))
testArtifact('the package runs with npx', () => testNpx(all, packagePath))
testArtifact('a git URL installs in an empty project', () => testLibrary(all, gitUrl))
testArtifact('a git URL runs with npx', () => testNpx(all, gitUrl))
testArtifact('a git URL installs globally', () => testGlobalInstall(all, '--install-links', gitUrl))
testArtifact('a git URL leaves no broken link', () => testGlobalInstallWithoutLinks(all, gitUrl))
