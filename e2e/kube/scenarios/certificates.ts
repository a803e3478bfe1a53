// Certificates and tickets while users announce: replicas go over from the network key to certificates and
// back, a certificate is renewed, the key of the tickets is drawn anew. Nobody may go unanswered for a
// rotation. And a network that is denied. Refuses: to take the operator's word; clients say which certificate
// they are shown, and whether they are answered.

import { spawn } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import type { HttpsReport } from '../https-users.ts'
import { runProgram } from '../lab.ts'
import {
  CLUSTER,
  condition,
  event,
  leaderOf,
  NAMESPACE,
  nodeOf,
  notWhole,
  type Scenario,
  setSpec,
  statusOf,
  type World,
  waitFor,
} from '../world.ts'
import { HTTP_PORT } from './life.ts'

const ROLL_OUTS_S = 420
/** The kubelet looks at mounted Secrets about once a minute. */
const MOUNTED_S = 180

/** An entry of a Secret, decoded. */
async function secretOf(world: World, name: string, entry: string): Promise<string> {
  const found = await world.target.api.get('secrets', NAMESPACE, name)
  const { data = {} } = (found ?? {}) as { data?: Record<string, string> }
  return Buffer.from(data[entry] ?? '', 'base64').toString()
}

/** On the leader, as an administrator. */
export async function ctl<T>(world: World, ...words: string[]): Promise<T> {
  const key = ['--network-key-file', '/etc/skep-key/network.key']
  const program = ['exec', await leaderOf(world), '-c', 'tracker', '--', 'node', '/app/skep.ts', 'ctl']
  const done = await world.target.kubectl(['-n', NAMESPACE, ...program, ...words, '--json', ...key])
  if (done.code !== 0) throw new Error(`skep ctl ${words.join(' ')}: ${done.err.trim()}`)
  return JSON.parse(done.out) as T
}

/** All pods have this flag, or none has one that begins so; and the cluster is whole. */
const flagged = (world: World, flag: string, wanted: boolean): Promise<void> =>
  waitFor(`${flag} ${wanted ? 'everywhere' : 'nowhere'}`, ROLL_OUTS_S, async () => {
    const pods = await world.target.api.list(
      'pods',
      NAMESPACE,
      `skep.dev/cluster=${CLUSTER},skep.dev/part=replica`,
    )
    const other = pods.find((pod) => {
      const [container] = (pod.spec?.containers ?? []) as { args: string[] }[]
      return container?.args.some((arg) => arg.startsWith(flag)) !== wanted
    })
    return other === undefined ? await notWhole(world, 3) : `not so in ${other.metadata.name}`
  })

type HttpsUsers = { report(): Promise<HttpsReport>; stop(): void }

async function startUsers(world: World, path: string): Promise<HttpsUsers> {
  const { lab, env } = world.target
  const { members = [] } = await statusOf(world)
  const nodes = new Set(members.flatMap(({ node }) => node ?? []))
  const options = {
    addresses: [...nodes].map((node) => lab!.nodeAddress(node)).join(','),
    port: String(HTTP_PORT),
    name: `${CLUSTER}-http`,
    ca: Buffer.from(await secretOf(world, `${CLUSTER}-tls`, 'ca.crt')).toString('base64'),
    path,
  }
  const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`)
  const program = new URL('../https-users.ts', import.meta.url).pathname
  const [command, ...rest] = [...lab!.outside, process.execPath, program, ...flags]
  const child = spawn(command!, rest, { env, stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
  return {
    async report() {
      child.stdin.write('\n')
      const { value, done } = await lines.next()
      if (done === true) throw new Error('the users of HTTPS have ended')
      return JSON.parse(value)
    },
    stop: () => void child.stdin.end(),
  }
}

/** Something is replaced while all announce; nobody may notice. */
async function unnoticed(
  world: World,
  users: HttpsUsers,
  what: string,
  act: () => Promise<void>,
  until: () => Promise<void>,
): Promise<void> {
  const before = await users.report()
  const row = await event(world, what, act, until, async () => {
    const { answered, failed } = await users.report()
    return `${answered - before.answered} announces by HTTPS, ${failed - before.failed} failed`
  })
  const { failed, fault } = await users.report()
  if (failed > 0) throw new Error(`${what}: ${failed} announces by HTTPS failed: ${fault}`)
  if (row.unanswered > 0) throw new Error(`${what}: ${row.unanswered} announces by UDP went unanswered`)
}

/** The operator renews what is due. */
const makeDue = async (world: World): Promise<void> => {
  const annotations = { 'skep.dev/renew-after': '2026-01-01T00:00:00Z' }
  for (const name of [`${CLUSTER}-tls`, `${CLUSTER}-replica-tls`])
    await world.target.api.patch('secrets', NAMESPACE, name, { metadata: { annotations } })
}

const shownEverywhere = (world: World, users: HttpsUsers, before: string): Promise<void> =>
  waitFor('the new certificate shown by all', MOUNTED_S, async () => {
    const now = await secretOf(world, `${CLUSTER}-tls`, 'tls.crt')
    if (now === before) return 'the Secret holds the old one'
    const { fingerprint256 } = new X509Certificate(now)
    const { shown } = await users.report()
    const late = Object.keys(shown).filter((host) => shown[host] !== fingerprint256)
    return late.length === 0 ? undefined : `${late.join(', ')} still show the old one`
  })

/** Whether the leader's replica answers an announce by HTTP from this address of outside host 1. */
async function answered(world: World, address: string): Promise<boolean> {
  const { outside, env, nodeAddress } = world.target.lab!
  const url = `http://${nodeAddress(await nodeOf(world, await leaderOf(world)))}:${HTTP_PORT}/announce`
  const query = `info_hash=${'a'.repeat(20)}&peer_id=${'b'.repeat(20)}&port=6881&left=1&compact=1`
  const ask = ['curl', '--silent', '--max-time', '5', '--interface', address, `${url}?${query}`]
  const { out } = await runProgram([...outside, ...ask], { env })
  return out.includes('8:interval')
}

export const denied: Scenario = {
  name: 'denied',
  what: 'spec.denyNetworks: an address there gets no answer, its neighbour does; until it is taken back',
  usual: true,
  lab: true,
  minutes: 2,
  async run(world) {
    const [neighbour, address] = world.target.lab!.outsideAddresses as [string, string]
    const want = (wanted: boolean): Promise<void> =>
      waitFor(`${address} ${wanted ? '' : 'not '}answered`, 30, async () => {
        if (!(await answered(world, neighbour))) return `${neighbour} is not answered`
        return (await answered(world, address)) === wanted ? undefined : 'it is not so yet'
      })
    await want(true)
    await setSpec(world, { denyNetworks: [`${address}/32`] })
    await want(false)
    await setSpec(world, { denyNetworks: [] })
    await want(true)
  },
}

export const certificates: Scenario = {
  name: 'certificates',
  what: 'replicas go over to certificates; a certificate and the passkey signing key are replaced, and nobody notices',
  usual: false,
  lab: true,
  minutes: 16,
  async run(world) {
    await event(
      world,
      'network key -> certificates',
      () =>
        setSpec(world, { tls: { mode: 'optional' }, replicaTls: { mode: 'required' }, passkeys: 'optional' }),
      () => flagged(world, '--replica-tls=required', true),
    )
    await waitFor('CertificatesReady', 60, async () => {
      const { status, message } = condition(await statusOf(world), 'CertificatesReady')
      return status === 'True' ? undefined : `${status}: ${message}`
    })
    const { passkey } = await ctl<{ passkey: string }>(
      world,
      'passkeys',
      'add',
      `e2e-${world.random.below(1 << 30)}`,
    )
    const users = await startUsers(world, `/t/${passkey}/announce`)
    try {
      await waitFor('HTTPS answered', 30, async () => {
        const { answered, fault } = await users.report()
        return answered > 100 ? undefined : fault
      })
      const before = await secretOf(world, `${CLUSTER}-tls`, 'tls.crt')
      await unnoticed(
        world,
        users,
        'certificates renewed',
        () => makeDue(world),
        () => shownEverywhere(world, users, before),
      )
      await unnoticed(
        world,
        users,
        'passkey signing key rotated',
        async () => void (await ctl(world, 'passkeys', 'rotate')),
        () => sleep(5000),
      )
    } finally {
      users.stop()
    }
  },
  async end(world) {
    await setSpec(world, { tls: null, replicaTls: null, passkeys: 'off' })
    await flagged(world, '--replica-tls', false)
    await flagged(world, '--tls', false)
  },
}
