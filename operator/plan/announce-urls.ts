// Derives the URLs at which clients outside Kubernetes reach a cluster.

import { isPublicUrl, publicAnnounceUrls, servedUrls } from '@skep/wire/tracker/public-urls.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import type { ObservedService } from '../api/observed.ts'
import type { PlannerView } from './view.ts'

/** Returns the announce URLs that follow from the option `public-url`, or none if it is not set. */
function configuredAnnounceUrls({ options, services, tls }: SpecWithDefaults): string[] {
  const values = String(options['public-url'] ?? '')
    .split(/\s*,\s*/)
    .filter(isPublicUrl)
  const ports = {
    udpPort: services.udp.port,
    httpPort: services.http.port,
    requiresTls: tls.mode === 'required',
  }
  return servedUrls(publicAnnounceUrls(values, [ports]), !services.http.announces)
}

/**
 * Returns the configured URLs, or else those of the Services: a load balancer's addresses, or the addresses
 * of the replicas' nodes for a node port or host networking.
 */
export function externalAnnounceUrls(v: PlannerView): string[] {
  const configured = configuredAnnounceUrls(v.spec)
  if (configured.length > 0) return configured
  const nodes = v.observed.pods.flatMap((pod) => pod.hostIP ?? []).sort()
  const urlsOf = (service: ObservedService, nodeAddresses: readonly string[]): string[] => {
    const { protocol, type, nodePort, loadBalancerAddresses } = service
    const scheme = protocol === 'http' && v.objectDecisions.clientTlsMode === 'required' ? 'https' : protocol
    const { port } = v.spec.services[protocol]
    const at = (hosts: readonly string[], number: number): string[] =>
      hosts.map((host) => `${scheme}://${host.includes(':') ? `[${host}]` : host}:${number}/announce`)
    if (loadBalancerAddresses.length > 0) return at(loadBalancerAddresses, port)
    if (v.spec.hostNetwork || v.objectDecisions.hasMulticastSidecar) return at(nodeAddresses, port)
    return type === 'NodePort' && nodePort !== null ? at(nodeAddresses, nodePort) : []
  }
  // A per-replica node port is omitted, because its node changes with each failover.
  const perReplica = v.observed.perReplicaServices.toSorted((a, b) => a.ordinal - b.ordinal)
  const urls = [
    ...v.observed.services.flatMap((service) => urlsOf(service, nodes)),
    ...perReplica.flatMap(({ exposure }) => (exposure === undefined ? [] : urlsOf(exposure, []))),
  ]
  return servedUrls([...new Set(urls)], !v.spec.services.http.announces)
}
