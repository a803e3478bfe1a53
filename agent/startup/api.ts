// Opens the control port and the optional health port for probes and metrics. The control address and token
// are stored in the data directory.

import { readFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { Logger } from '@skep/cli/log.ts'
import { formatEndpoint } from '@skep/cli/options/values.ts'
import { type ProbeHandlers, startProbeServer } from '@skep/cli/probe-server.ts'
import { openCertificate, type WatchedCertificate } from '@skep/cli/tls/certificates.ts'
import { enableTls } from '@skep/cli/tls/server-tls.ts'
import type { PairingOffer } from '@skep/wire/agent/control.ts'
import type { ControlledAgent } from '../api/agent.ts'
import { Access, LOCAL_USER } from '../api/auth/access.ts'
import { ClusterProxy } from '../api/cluster-proxy.ts'
import type { RelaySessionOptions } from '../api/relayed-session.ts'
import { type ControlResponse, ControlServer } from '../api/server.ts'
import type { AgentConfig } from '../options.ts'
import { openPushNotifier } from '../push/open.ts'
import { writeFileAtomic } from '../storage/fs/state-files.ts'
import type { StartupContext } from './agent.ts'
import { openDevices } from './devices.ts'
import { createAgentMetrics, type MetricSources } from './metrics.ts'
import { openPort } from './ports.ts'
import { openRelay, type RunningRelay } from './relay.ts'
import { loadOrCreateToken } from './token.ts'
import { webUiOrigins } from './ui-origins.ts'

/** Interval between checks for certificate warnings, in milliseconds. */
const CERTIFICATE_CHECK_MS = 60_000

export type RunningControlApi = {
  /** The control address, as `HOST:PORT`. */
  readonly address: string
  /** Creates a pairing code on behalf of the local user. */
  offer(): PairingOffer
}

/** Opens the control port and, if configured, the health port. Rejects if a port cannot be bound. */
export async function openControlApi(
  { config, isDefault, log, cleanups, cluster = null }: StartupContext,
  sources: MetricSources & { readonly agent: ControlledAgent },
): Promise<RunningControlApi> {
  const { agent } = sources
  const { controlHost: host, healthHost, healthPort, dataDir } = config
  const certificate = await openTls(config, log)
  cleanups.push(() => certificate?.stop())
  const metrics = createAgentMetrics(sources)
  const handlers: ProbeHandlers = {
    live: () => '',
    ready: () => '',
    metricsType: metrics.contentType,
    metrics: () => metrics.metrics(),
  }
  const push = await openPushNotifier({
    dataDir,
    name: config.name,
    log,
    cleanups,
    torrents: () => agent.torrentRows(),
    contact: config.pushContact,
    services: config.pushServices,
  })
  const devices = await openDevices(dataDir, log, (device) => push.onDeviceRevoked(device))
  const names = [host, ...config.controlNames].map((name) => name.toLowerCase())
  const control = new ControlServer({
    agent,
    devices,
    push,
    now: Date.now,
    cluster: cluster === null ? null : new ClusterProxy(cluster.origins, await readToken(cluster.tokenFile)),
    access: new Access(await loadOrCreateToken(dataDir), names, devices),
    webUiAddresses: () => ({
      ...webUiOrigins({
        host,
        port,
        names: config.controlNames,
        certificateNames: certificate?.value.names ?? null,
      }),
      relay: relay?.pairingInfo ?? null,
    }),
    onCodeIssued: (code) => relay?.client.registerCode(code),
    handleGet: (path) => handleProbe(path, handlers),
    enableTls: certificate === null ? null : (server) => enableTls(server, certificate),
    onInternalError: (error, command) => log.error({ err: error, command }, 'internal error in a command'),
  })
  const sessionOptions: Omit<RelaySessionOptions, 'secret'> = {
    name: config.name ?? hostname(),
    devices,
    now: Date.now,
    attach: (principal, socket) => control.attachConnection(principal, socket, true),
  }
  const relay: RunningRelay | null = await openRelay(config, sessionOptions, log)
  cleanups.push(() => relay?.client.stop())
  const port: number = await openPort(
    { flag: '--control-port', port: config.controlPort, isDefault: isDefault('controlPort') },
    log,
    (port) => control.listen(host, port),
  )
  cleanups.push(() => control.stop())
  if (healthPort !== null) {
    const wanted = { flag: '--health-port', port: healthPort, isDefault: false }
    const health = await openPort(wanted, log, (port) => startProbeServer(healthHost, port, handlers))
    cleanups.push(() => health.close())
  }
  const address = formatEndpoint({ host, port })
  // Lets the CLI find the control port from the data directory alone.
  await writeFileAtomic(join(dataDir, 'control-place'), `${address}\n`)
  return { address, offer: () => control.issuePairingOffer(LOCAL_USER) }
}

/** Reads the cluster token that was issued for this agent. */
const readToken = async (path: string): Promise<string> => (await readFile(path, 'utf8')).trim()

/**
 * Loads the TLS certificate and logs its warnings periodically. Returns null if none is configured. Rejects
 * with a `UsageError` or a `CertificateError`.
 */
async function openTls({ tlsCert, tlsKey }: AgentConfig, log: Logger): Promise<WatchedCertificate | null> {
  if (tlsCert === null || tlsKey === null) return null
  const certificate = await openCertificate({ cert: tlsCert, key: tlsKey })
  let lastWarnings = ''
  const logWarnings = (): void => {
    const warnings = certificate.warnings().join('; ')
    if (warnings !== '' && warnings !== lastWarnings) log.warn(warnings)
    lastWarnings = warnings
  }
  logWarnings()
  setInterval(logWarnings, CERTIFICATE_CHECK_MS).unref()
  return certificate
}

async function handleProbe(
  path: string,
  { metrics, metricsType }: ProbeHandlers,
): Promise<ControlResponse | null> {
  if (path === '/metrics') return { code: 200, text: await metrics(), type: metricsType }
  return path === '/livez' || path === '/readyz' ? { code: 200, text: 'ok\n' } : null
}
