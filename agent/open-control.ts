// Opens the control port, and the one for probes alone. Refuses: to be found by who cannot read the data
// folder.

import { readFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { openCertificate, type WatchedCertificate } from '@skep/cli/certificates.ts'
import type { Logger } from '@skep/cli/log.ts'
import { takeTls } from '@skep/cli/securing.ts'
import { type Answers, serve } from '@skep/cli/serve.ts'
import { endpointText } from '@skep/cli/values.ts'
import type { PairingOffer } from '@skep/wire/control.ts'
import { Access, USER } from './control/access.ts'
import type { Controlled } from './control/agent.ts'
import { ClusterRelay } from './control/cluster.ts'
import type { Calls } from './control/relayed-page.ts'
import { type Answer, ControlServer } from './control/server.ts'
import { openDevices } from './devices.ts'
import { writeWhole } from './files.ts'
import { agentMetrics, type MetricSources } from './metrics.ts'
import type { Opening } from './open.ts'
import { type OpenRelay, openRelay } from './open-relay.ts'
import type { AgentConfig } from './options.ts'
import { pageOrigins } from './page-origins.ts'
import { openPort } from './ports.ts'
import { openPushes } from './push/open.ts'
import { openToken } from './token.ts'

/** Between two looks at how the certificate is, milliseconds. */
const LOOK_MS = 60_000

export type OpenControl = {
  /** `HOST:PORT`. */
  readonly place: string
  /** A code for a device, asked for at this machine. */
  offer(): PairingOffer
}

/** Rejects with `PortTaken`. */
export async function openControl(
  { config, isDefault, log, ends, cluster = null }: Opening,
  sources: MetricSources & { readonly agent: Controlled },
): Promise<OpenControl> {
  const { agent } = sources
  const { controlHost: host, healthHost, healthPort, dataDir } = config
  const certificate = await openTls(config, log)
  ends.push(() => certificate?.stop())
  const metrics = agentMetrics(sources)
  const answers: Answers = {
    ...{ live: () => '', ready: () => '', metricsType: metrics.contentType },
    metrics: () => metrics.metrics(),
  }
  const push = await openPushes({
    ...{ dataDir, name: config.name, log, ends, torrents: () => agent.torrentRows() },
    ...{ contact: config.pushContact, services: config.pushServices },
  })
  const devices = await openDevices(dataDir, log, (device) => push.revoked(device))
  const names = [host, ...config.controlNames].map((name) => name.toLowerCase())
  const control = new ControlServer({
    ...{ agent, devices, push, now: Date.now },
    cluster: cluster === null ? null : new ClusterRelay(cluster.origins, await tokenIn(cluster.tokenFile)),
    access: new Access(await openToken(dataDir), names, devices),
    reached: () => ({
      ...pageOrigins({
        ...{ host, port, names: config.controlNames, certified: certificate?.value.names ?? null },
      }),
      relay: relay?.place ?? null,
    }),
    offered: (code) => relay?.line.offer(code),
    get: (path) => answer(path, answers),
    secure: certificate === null ? null : (server) => takeTls(server, certificate),
    bug: (error, command) => log.error({ err: error, command }, 'internal error in a command'),
  })
  const calls: Omit<Calls, 'secret'> = {
    name: config.name ?? hostname(),
    ...{ devices, now: Date.now, enter: (holder, socket) => control.enter(holder, socket, true) },
  }
  const relay: OpenRelay | null = await openRelay(config, calls, log)
  ends.push(() => relay?.line.stop())
  const port: number = await openPort(
    { flag: '--control-port', port: config.controlPort, isDefault: isDefault('controlPort') },
    log,
    (port) => control.listen(host, port),
  )
  ends.push(() => control.stop())
  if (healthPort !== null) {
    const wanted = { flag: '--health-port', port: healthPort, isDefault: false }
    const health = await openPort(wanted, log, (port) => serve(healthHost, port, answers))
    ends.push(() => health.close())
  }
  const place = endpointText({ host, port })
  // Programs of this user find it by the data folder alone.
  await writeWhole(join(dataDir, 'control-place'), `${place}\n`)
  return { place, offer: () => control.offer(USER) }
}

/** A token that somebody made for this agent. */
const tokenIn = async (path: string): Promise<string> => (await readFile(path, 'utf8')).trim()

/** Null: no certificate was given. Rejects: UsageError, CertificateError. */
async function openTls({ tlsCert, tlsKey }: AgentConfig, log: Logger): Promise<WatchedCertificate | null> {
  if (tlsCert === null || tlsKey === null) return null
  const certificate = await openCertificate({ cert: tlsCert, key: tlsKey })
  let said = ''
  const look = (): void => {
    const warnings = certificate.warnings().join('; ')
    if (warnings !== '' && warnings !== said) log.warn(warnings)
    said = warnings
  }
  look()
  setInterval(look, LOOK_MS).unref()
  return certificate
}

async function answer(path: string, { metrics, metricsType }: Answers): Promise<Answer | null> {
  if (path === '/metrics') return { code: 200, text: await metrics(), type: metricsType }
  return path === '/livez' || path === '/readyz' ? { code: 200, text: 'ok\n' } : null
}
