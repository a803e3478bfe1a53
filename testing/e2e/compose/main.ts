// Entry point of `npm run e2e -- compose`. Runs the commands of docs/operations/docker.md and of
// manifests/compose.yaml on a real Docker daemon.

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { logTail, type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { onFailure, setupTest, summarize } from '@skep/testing/harness/scenarios.ts'
import { enterSuite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { ROOT } from '../../../tools/release/version.ts'
import { installDocker, sh, startDocker, TIMEOUT_MS } from './docker.ts'

const COMPOSE = 'docker compose -f manifests/compose.yaml'
const TRACKERS = ['tracker-0', 'tracker-1', 'tracker-2']
const WAIT_MS = 300_000

/** Returns the first line of the guide, or else of the Compose file's comment, that contains `text`. */
function documented(text: string): string {
  const [guide, file] = ['docs/operations/docker.md', 'manifests/compose.yaml'].map((path) =>
    readFileSync(join(ROOT, path), 'utf8'),
  )
  const lines = [...guide!.split('\n'), ...file!.split('\n').map((line) => line.replace(/^# +/, ''))]
  const line = lines.find((one) => /^(docker|openssl|SKEP_IMAGE)/.test(one) && one.includes(text))
  assert.ok(line !== undefined, `no documented command contains ${text}`)
  return line
}

/** Repeats a command until it succeeds with output that matches, and returns the match. */
async function waitForOutput(line: string, expected: RegExp): Promise<RegExpExecArray> {
  let last = ''
  const poll = async () => expected.exec((last = await sh(line))) ?? false
  const tryPoll = () => poll().catch((error: Error) => void (last = error.message))
  return await until(line, WAIT_MS, tryPoll, 2000).catch((error: Error) => {
    throw new Error(`${error.message}, without ${expected} in:\n${last}`)
  })
}

/**
 * Publishes a new file on agent-0, and waits until agent-1 has it. Only a tracker can tell agent-1 of its
 * peer. `adapt` changes each documented command.
 */
async function transfer(name: string, adapt = (line: string) => line): Promise<void> {
  const bytes = randomBytes(3_000_000)
  writeFileSync(join(folder, name), bytes)
  await sh(adapt(documented('cp film.mkv').replace('film.mkv', join(folder, name))))
  const published = await sh(adapt(documented('agent publish').replace('film.mkv', name)))
  const magnet = /^magnet:.*/m.exec(published)![0].replace(/&x\.pe=[^&]*/g, '')
  await sh(adapt(documented('agent add').replace('magnet:?xt=...', magnet)))
  const digest = `${COMPOSE} exec agent-1 sha256sum /data/files/${name}`
  await waitForOutput(adapt(digest), new RegExp(hash('sha256', bytes)))
}

/** Waits until a replica is connected to both others, and returns the number of their leader. */
async function waitForCluster(status: string): Promise<number> {
  const [text] = await waitForOutput(status, /^(?=.*voter, leader)(.*?, connected){2}.*/s)
  return Number(/\br(\d)\b.*voter, leader/.exec(text)![1])
}

function testCompose(): void {
  const log = join(folder, 'compose.log')
  const status = documented('exec tracker-0 node skep.ts ctl status')
  let up: Program
  const started = setupTest('`up --build` starts three replicas and two agents', async () => {
    up = startProgram(documented('up --build').split(' '), { log, cwd: ROOT })
    await up.waitForLog(/agent-1-1 +\|/, TIMEOUT_MS)
    return await waitForCluster(status)
  })
  const scenario = (name: string, run: (firstLeader: number) => Promise<unknown>) =>
    test(name, async (t) => {
      onFailure(t, () => logTail(log, 20))
      summarize(t, await run(await started()))
    })
  scenario('agents reach the URLs of `ctl status`, but not the network of the replicas', async () => {
    const urls = (await sh(status)).match(/\w+:\/\/\S+\/announce/g)!
    const lookUp = (host: string) => sh(`${COMPOSE} exec agent-0 getent hosts ${host}`)
    for (const host of new Set(urls.map((url) => new URL(url).hostname))) await lookUp(host)
    await assert.rejects(lookUp('replica-0'))
    return urls.join(' ')
  })
  scenario('one agent downloads a file from the other', () => transfer('film.mkv'))
  // The agents may be using any replica, so each is killed once.
  for (const [i, victim] of ['the leader', 'a second replica', 'the third replica'].entries())
    scenario(`announces go on after ${victim} is killed`, async (firstLeader) => {
      const tracker = TRACKERS[(firstLeader + i) % TRACKERS.length]!
      await sh(`${COMPOSE} kill ${tracker}`)
      await transfer(`without-${tracker}`)
      await sh(`${COMPOSE} start ${tracker}`)
      await waitForCluster(status.replace('tracker-0', tracker))
    })
  after(async () => {
    await sh(`${COMPOSE} down --volumes`)
    await up.stop()
  })
}

async function testContainer(): Promise<void> {
  await sh(documented('docker build -t'))
  await sh(documented('docker run'))
  await waitForOutput(documented('docker exec'), /leader/)
  await sh('docker stop skep')
  assert.equal(await sh("docker inspect --format '{{.State.ExitCode}}' skep"), '0\n')
}

async function testSwarm(): Promise<void> {
  const image = 'registry.example/skep:TAG'
  await sh(`docker swarm init --advertise-addr eth0; docker tag localhost/skep:dev ${image}`)
  await sh(documented('secret create'))
  const label = documented('node update').replace('NODE', '$(docker node ls --quiet)')
  for (const service of [...TRACKERS, 'agent-0', 'agent-1']) await sh(label.replace('tracker-0', service))
  await sh(documented('stack deploy'))
  const inStack = (line: string): string =>
    line
      .replace(COMPOSE, 'docker')
      .replace(/(agent|tracker)-\d(?=[ :])/, '$(docker ps --quiet --filter name=skep_$&)')
  await waitForCluster(inStack(documented('exec tracker-0 node skep.ts ctl status')))
  // Swarm starts the services in any order.
  for (const agent of ['agent-0', 'agent-1'])
    await waitForOutput(inStack(`${COMPOSE} exec ${agent} node skep.ts agent list --json`), /\[\]/)
  await transfer('stack.mkv', inStack)
}

const { folder } = await enterSuite(
  suiteCommand('compose', "Run the Docker guide's commands on a Docker daemon. Needs Debian and root."),
  { namespaces: 'required', prepare: installDocker },
)
const docker = await startDocker(folder)
after(() => docker[Symbol.asyncDispose]())

describe('Compose', testCompose)
test('one container serves, and stops cleanly', testContainer)
test('the stack transfers a file on a Swarm of one node', testSwarm)
