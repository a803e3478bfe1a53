// Validates a TrackerCluster spec. Each error has a field path and a message that states what is allowed. The
// CRD schema rejects most invalid specs earlier; this covers rules that the schema cannot express and
// clusters with an older CRD.

import { parseNetwork } from '@skep/wire/net/network.ts'
import { type ResolvedSpec, withDefaults } from './defaults.ts'
import { CONTROL_PORT, HEALTH_PORT, PROXIED_PORT, REPLICA_PORT, SIDECAR_PORT } from './names.ts'
import { LIMITS, type TrackerCluster } from './types.ts'
import { bytesOf, durationMs, mebibytes } from './units.ts'

export type FieldError = { readonly path: string; readonly message: string }

/**
 * Tracker options that the operator manages, mapped to the spec field to use instead ('' if there is none).
 */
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
  'allow-private-ips': 'spec.allowPrivate',
  tickets: 'spec.passkeys',
  passkeys: 'spec.passkeys',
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

/** Approximate memory that a replica needs in addition to the swarm table. */
export const PROCESS_BYTES = 256 * 2 ** 20
const DNS_LABEL = /^[a-z]([a-z0-9-]*[a-z0-9])?$/
const DNS_NAME = /^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/
const CIDR = /^([0-9.]+\/\d{1,2}|[0-9a-fA-F:.]+\/\d{1,3})$/

export const validate = (resource: TrackerCluster): readonly FieldError[] => {
  const s = withDefaults(resource.spec, '0.0.0')
  const errors: FieldError[] = []
  const report = (path: string, message: string): void => {
    errors.push({ path, message })
  }
  names(resource, report)
  sizes(s, report)
  durationsAndQuantities(s, report)
  services(s, report)
  xdp(s, report)
  multicast(s, report)
  certificates(s, report)
  options(s, report)
  image(s, report)
  pods(s, report)
  restore(s, report)
  return errors
}

/** Joins validation errors into one message. */
export const formatFieldErrors = (errors: readonly FieldError[]): string =>
  errors.map((f) => `${f.path}: ${f.message}`).join('; ')

type Report = (path: string, message: string) => void

const within = (report: Report, path: string, n: number, min: number, max: number): boolean => {
  if (Number.isInteger(n) && n >= min && n <= max) return true
  report(path, `must be an integer from ${min} to ${max}, not ${n}`)
  return false
}

const names = ({ metadata }: TrackerCluster, report: Report): void => {
  if (metadata.name.length > LIMITS.nameLength || !DNS_LABEL.test(metadata.name))
    report(
      'metadata.name',
      `must be lower-case letters, digits and hyphens, begin with a letter, and have at most ${LIMITS.nameLength} characters`,
    )
}

const sizes = (s: ResolvedSpec, report: Report): void => {
  within(report, 'spec.replicas', s.replicas, 1, LIMITS.replicas)
  if (within(report, 'spec.maxVoters', s.maxVoters, 1, LIMITS.maxVoters) && s.maxVoters % 2 === 0)
    report(
      'spec.maxVoters',
      `must be odd: ${s.maxVoters} voters tolerate no more failures than ${s.maxVoters - 1}`,
    )
  const { autoscaling: a, tolerateFailures: f } = s
  if (a !== null) {
    within(report, 'spec.autoscaling.min', a.min, 1, LIMITS.replicas)
    within(report, 'spec.autoscaling.max', a.max, 1, LIMITS.replicas)
    if (a.min > a.max) report('spec.autoscaling.min', `${a.min} exceeds spec.autoscaling.max (${a.max})`)
    within(report, 'spec.autoscaling.announcesPerSecondPerReplica', a.announcesPerSecondPerReplica, 1, 1e8)
    within(report, 'spec.autoscaling.memoryPercent', a.memoryPercent, 1, 100)
    within(report, 'spec.autoscaling.upAfterSeconds', a.upAfterSeconds, 0, 86_400)
    within(report, 'spec.autoscaling.downAfterSeconds', a.downAfterSeconds, 0, 86_400)
  }
  if (f === undefined || !within(report, 'spec.tolerateFailures', f, 0, LIMITS.tolerateFailures)) return
  const required = 2 * f + 1
  const [path, min] = a === null ? ['spec.replicas', s.replicas] : ['spec.autoscaling.min', a.min]
  if (min < required) report(path, `must be at least ${required}, because spec.tolerateFailures is ${f}`)
  if (s.maxVoters < required)
    report('spec.maxVoters', `must be at least ${required}, because spec.tolerateFailures is ${f}`)
}

const durationsAndQuantities = (s: ResolvedSpec, report: Report): void => {
  const keepalive = durationMs(s.keepalive)
  if (keepalive === null || keepalive < 50 || keepalive > 60_000)
    report('spec.keepalive', `must be a duration from 50ms to 1m, such as 500ms or 1s, not "${s.keepalive}"`)
  within(report, 'spec.missed', s.missed, 2, 100)
  within(report, 'spec.replaceAfterSeconds', s.replaceAfterSeconds, 30, 86_400)
  within(report, 'spec.rollout.settleSeconds', s.rollout.settleSeconds, 0, 3600)
  const memory = bytesOf(s.memory)
  if (memory === null || memory < 16 * 2 ** 20)
    report('spec.memory', `must be a quantity of at least 16Mi, such as 512Mi, not "${s.memory}"`)
  const storage = bytesOf(s.storage.size)
  if (storage === null || storage < 2 ** 28)
    report('spec.storage.size', `must be a quantity of at least 256Mi, such as 2Gi, not "${s.storage.size}"`)
  const limit = s.resources?.limits?.memory
  const limitBytes = limit === undefined ? null : bytesOf(limit)
  if (limit !== undefined && limitBytes === null)
    report('spec.resources.limits.memory', `must be a quantity such as 1Gi, not "${limit}"`)
  if (limitBytes !== null && memory !== null && limitBytes < memory + PROCESS_BYTES)
    report(
      'spec.resources.limits.memory',
      `${limit} is too low for spec.memory (${s.memory}) plus process overhead: must be at least ${mebibytes(memory + PROCESS_BYTES)}`,
    )
}

const services = (s: ResolvedSpec, report: Report): void => {
  const { udp, http } = s.services
  within(report, 'spec.services.udp.port', udp.port, 1, 65_535)
  within(report, 'spec.services.http.port', http.port, 1, 65_535)
  for (const [field, service] of [
    ['udp', udp],
    ['http', http],
  ] as const) {
    const path = `spec.services.${field}`
    if (service.nodePort !== undefined) {
      within(report, `${path}.nodePort`, service.nodePort, 1, 65_535)
      if (service.type === 'ClusterIP')
        report(
          `${path}.nodePort`,
          `cannot be set for a Service of type ClusterIP: set ${path}.type to NodePort or LoadBalancer`,
        )
    }
    for (const range of service.loadBalancerSourceRanges ?? [])
      if (!CIDR.test(range))
        report(`${path}.loadBalancerSourceRanges`, `"${range}" is not a CIDR range such as 192.0.2.0/24`)
  }
  for (const range of http.trustedProxies)
    if (!CIDR.test(range))
      report('spec.services.http.trustedProxies', `"${range}" is not a CIDR range such as 10.0.0.0/8`)
  const onNodes = s.hostNetwork || s.multicast.enabled
  for (const taken of [REPLICA_PORT, CONTROL_PORT, ...(onNodes ? [HEALTH_PORT, SIDECAR_PORT] : [])])
    if (http.port === taken)
      report('spec.services.http.port', `port ${taken} is reserved for the replicas' internal use`)
  if (onNodes && udp.port === PROXIED_PORT)
    report('spec.services.udp.port', `port ${PROXIED_PORT} is reserved for the replicas' internal use`)
}

/** Linux limits interface names to 15 characters. */
const INTERFACE = /^[A-Za-z0-9_][A-Za-z0-9_.@-]{0,14}$/

const interfaceName = (report: Report, path: string, name: string | undefined): void => {
  if (name !== undefined && !INTERFACE.test(name))
    report(
      path,
      `"${name}" is not a valid network interface name (at most 15 characters, such as eth0); run ip -br link on a node to list them`,
    )
  if (name === 'lo') report(path, 'cannot be lo: other hosts cannot reach the loopback interface')
}

const xdp = ({ xdp: { interface: name }, hostNetwork, options }: ResolvedSpec, report: Report): void => {
  interfaceName(report, 'spec.xdp.interface', name)
  if (name !== undefined && !hostNetwork)
    report(
      'spec.xdp.interface',
      "requires spec.hostNetwork: traffic to a pod network has already passed through the node's network stack",
    )
  const engine = options['udp-engine']
  if (engine === 'xdp')
    report('spec.options.udp-engine', 'xdp is set by the operator: use spec.xdp.interface')
  else if (engine !== undefined && name !== undefined)
    report('spec.options.udp-engine', 'conflicts with spec.xdp: remove this option')
}

const multicast = (
  { multicast: m, services: { udp }, topologySpread, options }: ResolvedSpec,
  report: Report,
): void => {
  const { interface: name, group } = m
  interfaceName(report, 'spec.multicast.interface', name)
  const port = groupPort(group)
  if (port === null)
    report(
      'spec.multicast.group',
      `must be an IPv4 multicast group and port, such as 239.192.69.69:5556, not "${group}"`,
    )
  if (!m.enabled) return
  if (port === udp.port || port === PROXIED_PORT)
    report('spec.multicast.group', `port ${port} is already used by the replicas`)
  if (topologySpread.nodes === 'Off')
    report(
      'spec.topologySpread.nodes',
      'cannot be Off with spec.multicast: replicas on the same node would need the same ports',
    )
  for (const option of ['proxied-udp-port', 'proxied-udp-host'])
    if (options[option] !== undefined)
      report(`spec.options.${option}`, 'cannot be set with spec.multicast: the sidecar depends on it')
}

/**
 * Returns the port of an IPv4 multicast endpoint such as `239.192.69.69:5556`, or null if the address or port
 * is invalid.
 */
export const groupPort = (text: string): number | null => {
  const [, first, ...rest] = /^(\d{1,3})\.(\d{1,3})\.(\d{1,3})\.(\d{1,3}):(\d{1,5})$/.exec(text) ?? []
  const port = Number(rest.pop())
  const fits = Number(first) >= 224 && Number(first) <= 239 && rest.every((byte) => Number(byte) <= 255)
  return fits && port >= 1 && port <= 65_535 ? port : null
}

const certificates = ({ tls, replicaTls, denyNetworks }: ResolvedSpec, report: Report): void => {
  for (const [path, name] of [
    ['spec.tls.secretName', tls.secretName],
    ['spec.replicaTls.secretName', replicaTls.secretName],
  ] as const)
    if (name !== undefined && !DNS_NAME.test(name)) report(path, `"${name}" is not a valid Secret name`)
  if (tls.secretName !== undefined && tls.dnsNames.length > 0)
    report(
      'spec.tls.dnsNames',
      'applies only to operator-issued certificates and cannot be combined with spec.tls.secretName',
    )
  if (tls.secretName !== undefined && tls.secretName === replicaTls.secretName)
    report(
      'spec.replicaTls.secretName',
      'must differ from spec.tls.secretName: otherwise a client-facing certificate could authenticate as a replica',
    )
  if (tls.mode === 'off' && tls.hsts)
    report('spec.tls.hsts', 'requires TLS: it would lock browsers out while spec.tls.mode is off')
  for (const range of denyNetworks ?? [])
    if (parseNetwork(range) === null || !CIDR.test(range))
      report('spec.denyNetworks', `"${range}" is not a CIDR range such as 192.0.2.0/24`)
}

const options = (s: ResolvedSpec, report: Report): void => {
  for (const [name, value] of Object.entries(s.options)) {
    const path = `spec.options.${name}`
    const instead = RESERVED_OPTIONS[name]
    if (!/^[a-z][a-z0-9-]*$/.test(name))
      report(
        path,
        'is not a valid option name: use a name from skep tracker --help-all, without the leading dashes',
      )
    else if (instead !== undefined)
      report(
        path,
        instead === '' ? 'is set by the operator itself' : `is set by the operator: use ${instead}`,
      )
    else if (typeof value !== 'string' || value === '' || value.length > 4096 || /[\0\n]/.test(value))
      report(path, 'must be a single-line string; quote numbers and booleans')
  }
}

const image = (s: ResolvedSpec, report: Report): void => {
  if (s.image.repository === '')
    report(
      'spec.image.repository',
      'is required, because the operator has no default (--image-repository) and no public image exists; see docs/kubernetes/install.md to build one',
    )
}

const pods = (s: ResolvedSpec, report: Report): void => {
  const { pod } = s
  within(report, 'spec.pod.drainSeconds', pod.drainSeconds, 0, 600)
  const min = pod.drainSeconds + 10
  if (pod.terminationGracePeriodSeconds < min)
    report(
      'spec.pod.terminationGracePeriodSeconds',
      `must be at least ${min}: spec.pod.drainSeconds (${pod.drainSeconds}) plus 10 seconds to shut down`,
    )
  if (s.hostNetwork && s.topologySpread.nodes === 'Off')
    report(
      'spec.topologySpread.nodes',
      'cannot be Off with spec.hostNetwork: replicas on the same node would need the same ports',
    )
  if (s.networkKey.secretName !== undefined && !DNS_NAME.test(s.networkKey.secretName))
    report('spec.networkKey.secretName', `"${s.networkKey.secretName}" is not a valid Secret name`)
}

const restore = ({ restoreFrom: r }: ResolvedSpec, report: Report): void => {
  if (r !== undefined && (r.backup === undefined) === (r.claimName === undefined))
    report('spec.restoreFrom', 'requires exactly one of backup and claimName')
}
