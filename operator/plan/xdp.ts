// Decides whether pods use AF_XDP, and computes the XdpReady condition from the replicas' reports. The
// condition warns about the firewall bypass as long as any replica uses AF_XDP, even after it is removed from
// the spec.

import { withSpecDefaults } from '../api/defaults.ts'
import type { ObservedCluster } from '../api/observed.ts'
import type { Condition } from '../api/types.ts'
import { imageLacksFeature, MIN_VERSION_BY_FEATURE } from '../api/versions.ts'
import type { PlannerView } from './view.ts'

type ConditionState = Pick<Condition, 'status' | 'reason' | 'message'>

const FIREWALL_BYPASS_WARNING =
  "announces served by AF_XDP bypass the node's firewall, connection tracking and NetworkPolicies; spec.denyNetworks still applies"

export const shouldUseXdp = ({
  trackerCluster,
  operatorVersion,
}: Pick<ObservedCluster, 'trackerCluster' | 'operatorVersion'>): boolean => {
  const { xdp, image } = withSpecDefaults(trackerCluster.spec, operatorVersion)
  return xdp.interface !== undefined && !imageLacksFeature('xdp', image.tag, operatorVersion)
}

/** Returns the XdpReady condition, or null if AF_XDP is neither requested nor active. */
export const xdpReadyCondition = (v: PlannerView): ConditionState | null => {
  const reports = [...v.statusReportsByOrdinal.values()]
  const active = reports.filter(({ xdpInactiveReason }) => xdpInactiveReason === '').length
  const message = `active on ${active} of ${v.podsByOrdinal.size} replicas: ${FIREWALL_BYPASS_WARNING}`
  if (!v.objectDecisions.usesXdp) {
    if (active > 0) return { status: 'Unknown', reason: 'TurningOff', message }
    if (v.spec.xdp.interface === undefined) return null
    const lacking = `image tag ${v.spec.image.tag} does not support AF_XDP, which requires version ${MIN_VERSION_BY_FEATURE.xdp.join('.')} or later`
    return { status: 'False', reason: 'UnsupportedVersion', message: lacking }
  }
  const failed = reports.find(({ xdpInactiveReason }) => (xdpInactiveReason ?? '') !== '')
  if (failed !== undefined) {
    const why = `${failed.name} fell back to regular sockets (${failed.xdpInactiveReason})`
    return { status: 'False', reason: 'SocketFallback', message: `${why}; ${message}` }
  }
  return active > 0 && active === v.podsByOrdinal.size
    ? { status: 'True', reason: 'FirewallBypassed', message }
    : { status: 'Unknown', reason: 'WaitingForReplicas', message }
}
