// Opens the control port and the optional health port for probes and metrics. The control address and token
// are stored in the data directory.

import { join } from 'node:path'
import { readSecretFile } from '@skep/runtime/files/user-file.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { formatEndpoint } from '@skep/runtime/options/values.ts'
import { type ProbeHandlers, startProbeServer } from '@skep/runtime/probe-server.ts'
import { METRICS_CONTENT_TYPE, renderMetrics } from '@skep/runtime/prometheus.ts'
import { openCertificate, type WatchedCertificate } from '@skep/runtime/tls/certificates.ts'
import { derivePsk } from '@skep/runtime/tls/psk.ts'
import { enableTls } from '@skep/runtime/tls/server-tls.ts'
import type { PairingOffer } from '@skep/wire/agent/control.ts'
import { baseUrlOf } from '@skep/wire/agent/pairing.ts'
import { AccessControl, LOCAL_USER_PRINCIPAL } from '../api/auth/access.ts'
import type { ControlHttpResponse } from '../api/control/body.ts'
import { ClusterProxy } from '../api/control/cluster-proxy.ts'
import { CommandReceipts } from '../api/control/receipts.ts'
import { ControlServer } from '../api/control/server.ts'
import { SAMPLE_INTERVAL_MS, SpeedHistory } from '../api/control/speed-history.ts'
import { QbittorrentApi } from '../api/qbittorrent/server.ts'
import { writeFileAtomic } from '../storage/fs/state-files.ts'
import type { StartupContext } from './context.ts'
import { loadPairedDevices } from './devices.ts'
import { AGENT_METRICS, type MetricSources } from './metrics.ts'
import type { AgentConfig } from './options.ts'
import { listenWithPortFallback } from './ports.ts'
import { openPushNotifier } from './push.ts'
import { loadOrCreateAgentId, loadOrCreateControlToken } from './token.ts'
import { webUiOrigins } from './ui-origins.ts'

/** Interval between checks for certificate warnings, in milliseconds. */
const CERTIFICATE_CHECK_INTERVAL_MS = 60_000

export type RunningControlApi = {
  /** The control address, as `HOST:PORT`. */
  readonly address: string
  readonly port: number
  /** Creates a pairing code on behalf of the local user. */
  issuePairingOffer(): PairingOffer
}

/** Opens the control port and, if configured, the health port. Rejects if a port cannot be bound. */
export async function openControlApi(
  context: StartupContext,
  sources: MetricSources,
): Promise<RunningControlApi> {
  const { config, isOptionAtDefault, log, shutdownCleanups, colocatedCluster = null } = context
  const {
    agent,
    recordStore: { database },
  } = sources
  const { controlHost: host, healthHost, healthPort, dataDir } = config
  const certificate = await loadTlsCertificate(config, log)
  shutdownCleanups.push(() => certificate?.stop())
  const handlers: ProbeHandlers = {
    live: () => '',
    ready: () => '',
    metrics: () => renderMetrics(AGENT_METRICS, sources),
  }
  const push = await openPushNotifier(context, sources)
  const devices = await loadPairedDevices(database, log, (device) => push.onDeviceRevoked(device))
  push.retainDevices(Array.from(devices.principals(), ({ deviceName }) => deviceName))
  const names = [host, ...config.controlNames].map((name) => name.toLowerCase())
  const token = await loadOrCreateControlToken(context, database)
  const accessControl = new AccessControl(token, names, config.controlOrigins, devices)
  const control = new ControlServer({
    agent,
    agentId: await loadOrCreateAgentId(database),
    receipts: await CommandReceipts.load(database, Date.now()),
    speedHistory: startSpeedHistory(context, sources),
    devices,
    push,
    now: Date.now,
    clusterProxy:
      colocatedCluster === null
        ? null
        : new ClusterProxy(colocatedCluster.origins, await readSecretFile(colocatedCluster.tokenFile)),
    accessControl,
    qbittorrentApi: config.qbittorrentApi
      ? new QbittorrentApi({ agent, accessControl, log, config })
      : undefined,
    webUiAddresses: () => ({
      ...webUiOrigins({
        host,
        port,
        extraHostNames: config.controlNames,
        certificateNames: certificate?.value.names ?? null,
      }),
      ...(config.pairUrl && { origins: [baseUrlOf(new URL(config.pairUrl))], local: false }),
      controlHostFlag: agentOptionName('control-host'),
    }),
    handleProbeOrMetrics: (path) => respondToProbeOrMetrics(path, handlers),
    // The operator uses the token as the key of its connection, which carries the credentials of origins.
    enableTls: (server) => enableTls(server, certificate, derivePsk(token, 'agent')),
    requiresTls: certificate !== null,
    onInternalError: (error, command) => log.error({ err: error, command }, 'internal error in a command'),
  })
  const port: number = await listenWithPortFallback(
    { flagName: 'control-port', port: config.controlPort, isDefaultPort: isOptionAtDefault('controlPort') },
    log,
    (port) => control.listen(host, port),
  )
  shutdownCleanups.push(() => control.stop())
  if (healthPort !== null) {
    const wanted = { flagName: 'health-port', port: healthPort, isDefaultPort: false }
    const health = await listenWithPortFallback(wanted, log, (port) =>
      startProbeServer(healthHost, port, handlers),
    )
    shutdownCleanups.push(() => health.close())
  }
  const address = formatEndpoint({ host, port })
  // Write the control address to the data directory, where the CLI looks it up.
  // A full disk must not prevent the start, because the user needs the agent to delete files.
  await writeFileAtomic(join(dataDir, 'control-address'), `${address}\n`).catch(({ message }: Error) =>
    log.warn(`cannot save the control address: ${message}; commands may need --control ${address}`),
  )
  return { address, port, issuePairingOffer: () => control.issuePairingOffer(LOCAL_USER_PRINCIPAL) }
}

function startSpeedHistory({ shutdownCleanups }: StartupContext, { agent }: MetricSources): SpeedHistory {
  const history = new SpeedHistory()
  const sample = (): void => history.sample(agent.getTransferTotals(), performance.now())
  // The first sample has no rate. It is the base for the next one.
  sample()
  const timer = setInterval(sample, SAMPLE_INTERVAL_MS)
  shutdownCleanups.push(() => clearInterval(timer))
  return history
}

/**
 * Loads the TLS certificate and logs its warnings periodically. Returns null if none is configured. Rejects
 * with a `UsageError` or a `CertificateError`.
 */
async function loadTlsCertificate(
  { tlsCert, tlsKey }: AgentConfig,
  log: Logger,
): Promise<WatchedCertificate | null> {
  if (tlsCert === null || tlsKey === null) return null
  const certificate = await openCertificate({ cert: tlsCert, key: tlsKey })
  let lastWarnings = ''
  const logWarnings = (): void => {
    const warnings = certificate.warnings().join('; ')
    if (warnings !== '' && warnings !== lastWarnings) log.warn(warnings)
    lastWarnings = warnings
  }
  logWarnings()
  setInterval(logWarnings, CERTIFICATE_CHECK_INTERVAL_MS).unref()
  return certificate
}

async function respondToProbeOrMetrics(
  path: string,
  { metrics }: ProbeHandlers,
): Promise<ControlHttpResponse | null> {
  if (path === '/metrics') return { code: 200, text: await metrics(), type: METRICS_CONTENT_TYPE }
  return path === '/livez' || path === '/readyz' ? { code: 200, text: 'ok\n' } : null
}
