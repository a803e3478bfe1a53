// Scenarios for credentials and access control under load. TLS is turned on, its certificate is renewed, and
// the passkey signing key is rotated. No request may fail during a rotation. A second scenario tests denied
// networks. Rotations are verified from the client side, not from the operator's status.

import { X509Certificate } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { runProgram, startJsonProcess } from '@skep/testing/harness/processes.ts'
import type { HttpsReport } from '../clients/https-users.ts'
import {
  CLUSTER_NAME,
  findCondition,
  getClusterStatus,
  getLeaderPod,
  getPodNode,
  measureEvent,
  NAMESPACE,
  type Scenario,
  type ScenarioContext,
  setSpec,
  unhealthyReason,
  waitFor,
} from './context.ts'
import { HTTP_PORT } from './lifecycle.ts'

const ROLLOUT_TIMEOUT_SECONDS = 420
/** The kubelet refreshes mounted Secrets about once a minute. */
const SECRET_MOUNT_TIMEOUT_SECONDS = 180

/** Returns the decoded value of one key of a Secret. */
async function readSecretValue(context: ScenarioContext, name: string, entry: string): Promise<string> {
  const found = await context.target.api.get('secrets', NAMESPACE, name)
  const { data = {} } = (found ?? {}) as { data?: Record<string, string> }
  return Buffer.from(data[entry] ?? '', 'base64').toString()
}

/** Runs `skep ctl` in the leader's pod and returns its JSON output. */
export async function runCtl<T>(context: ScenarioContext, ...args: string[]): Promise<T> {
  const key = ['--network-key-file', '/etc/skep-key/network.key']
  const program = ['exec', await getLeaderPod(context), '-c', 'tracker', '--', 'node', '/app/skep.ts', 'ctl']
  const done = await context.target.kubectl(['-n', NAMESPACE, ...program, ...args, '--json', ...key])
  if (done.code !== 0) throw new Error(`skep ctl ${args.join(' ')}: ${done.err.trim()}`)
  return JSON.parse(done.out) as T
}

/** Waits until the cluster is healthy and every pod has an argument that starts with `flag`. */
function waitForFlag(context: ScenarioContext, flag: string): Promise<void> {
  return waitFor(`${flag} everywhere`, ROLLOUT_TIMEOUT_SECONDS, async () => {
    const pods = await context.target.api.list(
      'pods',
      NAMESPACE,
      `skep.dev/cluster=${CLUSTER_NAME},skep.dev/part=replica`,
    )
    const other = pods.find((pod) => {
      const [container] = (pod.spec?.containers ?? []) as { args: string[] }[]
      return !container?.args.some((arg) => arg.startsWith(flag))
    })
    return other === undefined
      ? await unhealthyReason(context, 3)
      : `pod ${other.metadata.name} has not been updated`
  })
}

type HttpsUsers = { report(): Promise<HttpsReport>; stop(): void }

async function startUsers(context: ScenarioContext, path: string): Promise<HttpsUsers> {
  const { lab, env } = context.target
  const { members = [] } = await getClusterStatus(context)
  const nodes = new Set(members.flatMap(({ node }) => node ?? []))
  const options = {
    addresses: [...nodes].map((node) => lab!.nodeAddress(node)).join(','),
    port: String(HTTP_PORT),
    name: `${CLUSTER_NAME}-http`,
    ca: Buffer.from(await readSecretValue(context, `${CLUSTER_NAME}-tls`, 'ca.crt')).toString('base64'),
    path,
  }
  const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`)
  const program = new URL('../clients/https-users.ts', import.meta.url).pathname
  const { request, stop } = startJsonProcess<HttpsReport>(
    [...lab!.outside, process.execPath, program, ...flags],
    env,
  )
  return { report: request, stop }
}

/** Runs a rotation under load, and throws if any HTTPS or UDP announce fails. */
async function rotateWithoutErrors(
  context: ScenarioContext,
  users: HttpsUsers,
  what: string,
  act: () => Promise<void>,
  until: () => Promise<void>,
): Promise<void> {
  const before = await users.report()
  const row = await measureEvent(context, what, act, until, async () => {
    const { answered, failed } = await users.report()
    return `${answered - before.answered} HTTPS announces, ${failed - before.failed} failed`
  })
  const { failed, fault } = await users.report()
  if (failed > 0) throw new Error(`${what}: ${failed} HTTPS announces failed: ${fault}`)
  if (row.unanswered > 0) throw new Error(`${what}: ${row.unanswered} UDP announces got no response`)
}

/** Marks the certificate as due for renewal, which makes the operator renew it. */
async function forceCertificateRenewal(context: ScenarioContext): Promise<void> {
  const annotations = { 'skep.dev/renew-after': '2026-01-01T00:00:00Z' }
  await context.target.api.patch('secrets', NAMESPACE, `${CLUSTER_NAME}-tls`, { metadata: { annotations } })
}

function waitForNewCertificate(context: ScenarioContext, users: HttpsUsers, before: string): Promise<void> {
  return waitFor('all replicas present the new certificate', SECRET_MOUNT_TIMEOUT_SECONDS, async () => {
    const now = await readSecretValue(context, `${CLUSTER_NAME}-tls`, 'tls.crt')
    if (now === before) return 'the Secret still holds the old certificate'
    const { fingerprint256 } = new X509Certificate(now)
    const { fingerprints } = await users.report()
    const stale = Object.keys(fingerprints).filter((host) => fingerprints[host] !== fingerprint256)
    return stale.length === 0 ? undefined : `${stale.join(', ')} still present the old certificate`
  })
}

/** Returns true if the leader accepts an HTTP announce sent from `address` on external host 1. */
async function isAnnounceAnswered(context: ScenarioContext, address: string): Promise<boolean> {
  const { outside, env, nodeAddress } = context.target.lab!
  const url = `http://${nodeAddress(await getPodNode(context, await getLeaderPod(context)))}:${HTTP_PORT}/announce`
  const query = `info_hash=${'a'.repeat(20)}&peer_id=${'b'.repeat(20)}&port=6881&left=1&compact=1`
  const curl = ['curl', '--silent', '--max-time', '5', '--interface', address, `${url}?${query}`]
  const { out } = await runProgram([...outside, ...curl], { env })
  return out.startsWith('d8:complete')
}

export const deniedScenario: Scenario = {
  name: 'denied',
  what: 'spec.denyNetworks blocks a listed address but not its neighbor, until the entry is removed',
  needsTestCluster: true,
  minutes: 2,
  async run(context) {
    // The peers of a denied address are not handed out, which the users' checker would report as a loss.
    const { spareAddress: address, outsideAddresses } = context.target.lab!
    const neighbor = outsideAddresses[0]!
    const want = (wanted: boolean): Promise<void> =>
      waitFor(`${address} ${wanted ? '' : 'not '}answered`, 30, async () => {
        if (!(await isAnnounceAnswered(context, neighbor))) return `${neighbor} gets no response`
        return (await isAnnounceAnswered(context, address)) === wanted
          ? undefined
          : 'the change has not taken effect yet'
      })
    await want(true)
    await setSpec(context, { denyNetworks: [`${address}/32`] })
    await want(false)
    await setSpec(context, { denyNetworks: [] })
    await want(true)
  },
}

export const certificatesScenario: Scenario = {
  name: 'certificates',
  what: 'TLS is turned on; a certificate and the passkey signing key are replaced without client errors',
  needsTestCluster: true,
  minutes: 16,
  async run(context) {
    await measureEvent(
      context,
      'TLS turned on',
      () =>
        setSpec(context, {
          tls: { mode: 'optional' },
          passkeys: 'optional',
        }),
      () => waitForFlag(context, '--tls=optional'),
    )
    await waitFor('CertificatesReady', 60, async () => {
      const { status, message } = findCondition(await getClusterStatus(context), 'CertificatesReady')
      return status === 'True' ? undefined : `${status}: ${message}`
    })
    const { passkey } = await runCtl<{ passkey: string }>(
      context,
      'passkeys',
      'add',
      `e2e-${context.random.below(1 << 30)}`,
    )
    const users = await startUsers(context, `/t/${passkey}/announce`)
    try {
      await waitFor('HTTPS announces succeed', 30, async () => {
        const { answered, fault } = await users.report()
        return answered > 100 ? undefined : fault
      })
      const before = await readSecretValue(context, `${CLUSTER_NAME}-tls`, 'tls.crt')
      await rotateWithoutErrors(
        context,
        users,
        'certificates renewed',
        () => forceCertificateRenewal(context),
        () => waitForNewCertificate(context, users, before),
      )
      await rotateWithoutErrors(
        context,
        users,
        'passkey signing key rotated',
        async () => void (await runCtl(context, 'passkeys', 'rotate')),
        () => sleep(5000),
      )
    } finally {
      users.stop()
    }
  },
}
