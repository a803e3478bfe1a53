// What is wrong with a specification: faults, each with the path of its field and a sentence that says what
// is allowed. The schema of the resource refuses most of it earlier; this is for what a schema cannot say,
// and for older schemas. Refuses: to mend anything.

import { parseNetwork } from '@skep/wire/network.ts'
import { CONTROL_PORT, HEALTH_PORT, PROXIED_PORT, REPLICA_PORT, SIDECAR_PORT } from './names.ts'
import { type Settled, settle } from './settle.ts'
import { LIMITS, type TrackerCluster } from './types.ts'
import { bytesOf, durationMs, mebibytes } from './units.ts'

export type Fault = { readonly path: string; readonly message: string }

/** Options of the tracker that the operator sets, and the field to use instead; '' : none. */
export const RESERVED_OPTIONS: Readonly<Record<string, string>> = {
  name: '',
  id: '',
  host: '',
  'udp-port': 'spec.services.udp.port',
  'udp-interface': 'spec.xdp.interface',
  'http-port': 'spec.services.http.port',
  'health-port': '',
  'control-host': '',
  'control-port': '',
  'initial-members': '',
  join: '',
  'peers-file': '',
  'replica-port': '',
  'replica-host': '',
  'replica-address': '',
  learner: '',
  'max-voters': 'spec.maxVoters',
  'prefer-highest': 'spec.preferHighest',
  keepalive: 'spec.keepalive',
  missed: 'spec.missed',
  consistency: 'spec.consistency',
  'data-dir': '',
  'network-key-file': 'spec.networkKey',
  'purge-on-stop': 'spec.purgeOnDelete',
  memory: 'spec.memory',
  'allow-private': 'spec.allowPrivate',
  tickets: 'spec.tickets',
  'deny-networks': 'spec.denyNetworks',
  tls: 'spec.tls.mode',
  'tls-cert': 'spec.tls.secretName',
  'tls-key': 'spec.tls.secretName',
  hsts: 'spec.tls.hsts',
  'replica-tls': 'spec.replicaTls.mode',
  'replica-tls-port': '',
  'replica-tls-cert': 'spec.replicaTls',
  'replica-tls-key': 'spec.replicaTls',
  'replica-tls-ca': 'spec.replicaTls',
  'allow-list': 'a TorrentPolicy',
  'deny-list': 'a TorrentPolicy',
  'trusted-proxies': 'spec.services.http.trustedProxies',
  config: '',
}

/** Beside the table, a replica needs about this much. */
export const PROCESS_BYTES = 256 * 2 ** 20
const DNS_LABEL = /^[a-z]([a-z0-9-]*[a-z0-9])?$/
const DNS_NAME = /^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/
const CIDR = /^([0-9.]+\/\d{1,2}|[0-9a-fA-F:.]+\/\d{1,3})$/

export const validate = (resource: TrackerCluster): readonly Fault[] => {
  const s = settle(resource.spec, '0.0.0')
  const faults: Fault[] = []
  const say = (path: string, message: string): void => {
    faults.push({ path, message })
  }
  names(resource, say)
  sizes(s, say)
  timesAndRoom(s, say)
  services(s, say)
  xdp(s, say)
  multicast(s, say)
  certificates(s, say)
  options(s, say)
  image(s, say)
  pods(s, say)
  restore(s, say)
  return faults
}

/** All faults in a sentence. */
export const faultText = (faults: readonly Fault[]): string =>
  faults.map((f) => `${f.path}: ${f.message}`).join('; ')

type Say = (path: string, message: string) => void

const within = (say: Say, path: string, n: number, least: number, most: number): boolean => {
  if (Number.isInteger(n) && n >= least && n <= most) return true
  say(path, `must be a whole number from ${least} to ${most}, not ${n}`)
  return false
}

const names = ({ metadata }: TrackerCluster, say: Say): void => {
  if (metadata.name.length > LIMITS.nameLength || !DNS_LABEL.test(metadata.name))
    say(
      'metadata.name',
      `must be lower-case letters, digits and hyphens, begin with a letter, and have at most ${LIMITS.nameLength} characters`,
    )
}

const sizes = (s: Settled, say: Say): void => {
  within(say, 'spec.replicas', s.replicas, 1, LIMITS.replicas)
  if (within(say, 'spec.maxVoters', s.maxVoters, 1, LIMITS.maxVoters) && s.maxVoters % 2 === 0)
    say('spec.maxVoters', `must be odd: ${s.maxVoters} voters bear no more losses than ${s.maxVoters - 1}`)
  const { autoscaling: a, tolerateFailures: f } = s
  if (a !== null) {
    within(say, 'spec.autoscaling.min', a.min, 1, LIMITS.replicas)
    within(say, 'spec.autoscaling.max', a.max, 1, LIMITS.replicas)
    if (a.min > a.max) say('spec.autoscaling.min', `${a.min} is above spec.autoscaling.max (${a.max})`)
    within(say, 'spec.autoscaling.announcesPerSecondPerReplica', a.announcesPerSecondPerReplica, 1, 1e8)
    within(say, 'spec.autoscaling.memoryPercent', a.memoryPercent, 1, 100)
    within(say, 'spec.autoscaling.upAfterSeconds', a.upAfterSeconds, 0, 86_400)
    within(say, 'spec.autoscaling.downAfterSeconds', a.downAfterSeconds, 0, 86_400)
  }
  if (f === undefined || !within(say, 'spec.tolerateFailures', f, 0, LIMITS.tolerateFailures)) return
  const asked = 2 * f + 1
  const [path, least] = a === null ? ['spec.replicas', s.replicas] : ['spec.autoscaling.min', a.min]
  if (least < asked)
    say(path, `must be at least ${asked}: spec.tolerateFailures: ${f} asks for ${asked} replicas`)
  if (s.maxVoters < asked)
    say('spec.maxVoters', `must be at least ${asked}: spec.tolerateFailures: ${f} asks for ${asked} voters`)
}

const timesAndRoom = (s: Settled, say: Say): void => {
  const keepalive = durationMs(s.keepalive)
  if (keepalive === null || keepalive < 50 || keepalive > 60_000)
    say('spec.keepalive', `must be a duration from 50ms to 1m, such as 500ms or 1s, not "${s.keepalive}"`)
  within(say, 'spec.missed', s.missed, 2, 100)
  within(say, 'spec.replaceAfterSeconds', s.replaceAfterSeconds, 30, 86_400)
  within(say, 'spec.rollout.settleSeconds', s.rollout.settleSeconds, 0, 3600)
  const memory = bytesOf(s.memory)
  if (memory === null || memory < 16 * 2 ** 20)
    say('spec.memory', `must be a quantity of at least 16Mi, such as 512Mi, not "${s.memory}"`)
  const storage = bytesOf(s.storage.size)
  if (storage === null || storage < 2 ** 28)
    say('spec.storage.size', `must be a quantity of at least 256Mi, such as 2Gi, not "${s.storage.size}"`)
  const limit = s.resources?.limits?.memory
  const limitBytes = limit === undefined ? null : bytesOf(limit)
  if (limit !== undefined && limitBytes === null)
    say('spec.resources.limits.memory', `must be a quantity such as 1Gi, not "${limit}"`)
  if (limitBytes !== null && memory !== null && limitBytes < memory + PROCESS_BYTES)
    say(
      'spec.resources.limits.memory',
      `${limit} is too little for spec.memory: ${s.memory} and the process itself: at least ${mebibytes(memory + PROCESS_BYTES)}`,
    )
}

const services = (s: Settled, say: Say): void => {
  const { udp, http } = s.services
  within(say, 'spec.services.udp.port', udp.port, 1, 65_535)
  within(say, 'spec.services.http.port', http.port, 1, 65_535)
  for (const [field, service] of [
    ['udp', udp],
    ['http', http],
  ] as const) {
    const path = `spec.services.${field}`
    if (service.nodePort !== undefined) {
      within(say, `${path}.nodePort`, service.nodePort, 1, 65_535)
      if (service.type === 'ClusterIP')
        say(
          `${path}.nodePort`,
          `a Service of type ClusterIP has none: set ${path}.type to NodePort or LoadBalancer`,
        )
    }
    for (const range of service.loadBalancerSourceRanges ?? [])
      if (!CIDR.test(range))
        say(`${path}.loadBalancerSourceRanges`, `"${range}" is no network such as 192.0.2.0/24`)
  }
  for (const range of http.trustedProxies)
    if (!CIDR.test(range))
      say('spec.services.http.trustedProxies', `"${range}" is no network such as 10.0.0.0/8`)
  const onNodes = s.hostNetwork || s.multicast.enabled
  for (const taken of [REPLICA_PORT, CONTROL_PORT, ...(onNodes ? [HEALTH_PORT, SIDECAR_PORT] : [])])
    if (http.port === taken) say('spec.services.http.port', `${taken} is taken by the replicas themselves`)
  if (onNodes && udp.port === PROXIED_PORT)
    say('spec.services.udp.port', `${PROXIED_PORT} is taken by the replicas themselves`)
}

/** Names of interfaces have at most 15 characters in Linux. */
const INTERFACE = /^[A-Za-z0-9_][A-Za-z0-9_.@-]{0,14}$/

const interfaceName = (say: Say, path: string, name: string | undefined): void => {
  if (name !== undefined && !INTERFACE.test(name))
    say(
      path,
      `"${name}" cannot be the name of a network interface: at most 15 characters, such as eth0; ip -br link lists them on a node`,
    )
  if (name === 'lo') say(path, 'lo reaches nobody but the node itself')
}

const xdp = ({ xdp: { interface: name }, hostNetwork, options }: Settled, say: Say): void => {
  interfaceName(say, 'spec.xdp.interface', name)
  if (name !== undefined && !hostNetwork)
    say(
      'spec.xdp.interface',
      "needs spec.hostNetwork: what reaches a pod's own network has passed the node's stack already",
    )
  const engine = options['udp-engine']
  if (engine === 'xdp') say('spec.options.udp-engine', 'xdp is set by the operator: use spec.xdp.interface')
  else if (engine !== undefined && name !== undefined)
    say('spec.options.udp-engine', 'names another engine than spec.xdp does: leave it out')
}

const multicast = ({ multicast: m, services: { udp }, topologySpread, options }: Settled, say: Say): void => {
  const { interface: name, group } = m
  interfaceName(say, 'spec.multicast.interface', name)
  const port = groupPort(group)
  if (port === null)
    say(
      'spec.multicast.group',
      `must be an IPv4 group and a port, such as 239.192.69.69:5556, not "${group}"`,
    )
  if (!m.enabled) return
  if (port === udp.port || port === PROXIED_PORT)
    say('spec.multicast.group', `port ${port} is taken by the replicas themselves`)
  if (topologySpread.nodes === 'Off')
    say(
      'spec.topologySpread.nodes',
      'cannot be Off with spec.multicast: two replicas of a node would need the same ports',
    )
  for (const option of ['proxied-udp-port', 'proxied-udp-host'])
    if (options[option] !== undefined)
      say(`spec.options.${option}`, 'is what the sidecar of spec.multicast speaks to: leave it as it is')
}

/** Port of `239.192.69.69:5556`; null: that is no group, or no port. */
export const groupPort = (text: string): number | null => {
  const [, first, ...rest] = /^(\d{1,3})\.(\d{1,3})\.(\d{1,3})\.(\d{1,3}):(\d{1,5})$/.exec(text) ?? []
  const port = Number(rest.pop())
  const fits = Number(first) >= 224 && Number(first) <= 239 && rest.every((byte) => Number(byte) <= 255)
  return fits && port >= 1 && port <= 65_535 ? port : null
}

const certificates = ({ tls, replicaTls, denyNetworks }: Settled, say: Say): void => {
  for (const [path, name] of [
    ['spec.tls.secretName', tls.secretName],
    ['spec.replicaTls.secretName', replicaTls.secretName],
  ] as const)
    if (name !== undefined && !DNS_NAME.test(name)) say(path, `"${name}" is no name of a Secret`)
  if (tls.secretName !== undefined && tls.dnsNames.length > 0)
    say(
      'spec.tls.dnsNames',
      'are for a certificate that the operator makes: that of spec.tls.secretName has its names',
    )
  if (tls.secretName !== undefined && tls.secretName === replicaTls.secretName)
    say(
      'spec.replicaTls.secretName',
      'must be another Secret than that of spec.tls: whoever has a certificate for clients would be a replica',
    )
  if (tls.mode === 'off' && tls.hsts) say('spec.tls.hsts', 'would lock browsers out: spec.tls.mode is off')
  for (const range of denyNetworks ?? [])
    if (parseNetwork(range) === null || !CIDR.test(range))
      say('spec.denyNetworks', `"${range}" is no network such as 192.0.2.0/24`)
}

const options = (s: Settled, say: Say): void => {
  for (const [name, value] of Object.entries(s.options)) {
    const path = `spec.options.${name}`
    const instead = RESERVED_OPTIONS[name]
    if (!/^[a-z][a-z0-9-]*$/.test(name))
      say(path, 'is no name of an option: write it as in skep tracker --help, without the dashes in front')
    else if (instead !== undefined)
      say(path, instead === '' ? 'is set by the operator itself' : `is set by the operator: use ${instead}`)
    else if (typeof value !== 'string' || value === '' || value.length > 4096 || /[\0\n]/.test(value))
      say(path, 'must be a text of one line; write numbers and switches in quotes')
  }
}

const image = (s: Settled, say: Say): void => {
  if (s.image.repository === '')
    say(
      'spec.image.repository',
      'must name the image, and the operator was not told of its own (--image-repository); there is none that everybody could pull: docs/kubernetes/install.md says how to build one',
    )
}

const pods = (s: Settled, say: Say): void => {
  const { pod } = s
  within(say, 'spec.pod.drainSeconds', pod.drainSeconds, 0, 600)
  const least = pod.drainSeconds + 10
  if (pod.terminationGracePeriodSeconds < least)
    say(
      'spec.pod.terminationGracePeriodSeconds',
      `must be at least ${least}: spec.pod.drainSeconds (${pod.drainSeconds}) and 10 to stop`,
    )
  if (s.hostNetwork && s.topologySpread.nodes === 'Off')
    say(
      'spec.topologySpread.nodes',
      'cannot be Off with spec.hostNetwork: two replicas of a node would need the same ports',
    )
  if (s.networkKey.secretName !== undefined && !DNS_NAME.test(s.networkKey.secretName))
    say('spec.networkKey.secretName', `"${s.networkKey.secretName}" is no name of a Secret`)
}

const restore = ({ restoreFrom: r }: Settled, say: Say): void => {
  if (r !== undefined && (r.backup === undefined) === (r.claimName === undefined))
    say('spec.restoreFrom', 'needs either backup or claimName')
}
