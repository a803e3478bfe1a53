// AF_XDP: whether pods get it, and how it stands by the replicas' own words. Refuses: to be silent about the
// firewall while any replica passes it by, whatever the specification says by now.

import type { Observed } from '../model/facts.ts'
import { settle } from '../model/settle.ts'
import type { Condition } from '../model/types.ts'
import { FIRST, lacks } from '../model/versions.ts'
import type { View } from './view.ts'

type Said = Pick<Condition, 'status' | 'reason' | 'message'>

const BYPASS =
  "announces by AF_XDP bypass the nodes' firewall, connection tracking and NetworkPolicies; spec.denyNetworks holds"

export const xdpDecided = ({ resource, version }: Pick<Observed, 'resource' | 'version'>): boolean => {
  const { xdp, image } = settle(resource.spec, version)
  return xdp.interface !== undefined && !lacks('xdp', image.tag, version)
}

/** null: nobody asks for it, and no replica has it. */
export const xdpReady = (v: View): Said | null => {
  const reports = [...v.reports.values()]
  const inForce = reports.filter(({ xdpFault }) => xdpFault === '').length
  const message = `in force at ${inForce} of ${v.pods.size} replicas: ${BYPASS}`
  if (!v.decided.xdp) {
    if (inForce > 0) return { status: 'Unknown', reason: 'TurningOff', message }
    if (v.spec.xdp.interface === undefined) return null
    const lacking = `${v.spec.image.tag} has no AF_XDP, ${FIRST.xdp.join('.')} is the first version that has it`
    return { status: 'False', reason: 'VersionLacksIt', message: lacking }
  }
  const failed = reports.find(({ xdpFault }) => (xdpFault ?? '') !== '')
  if (failed !== undefined) {
    const why = `${failed.name} answers by ordinary sockets (${failed.xdpFault})`
    return { status: 'False', reason: 'OrdinarySockets', message: `${why}; ${message}` }
  }
  return inForce > 0 && inForce === v.pods.size
    ? { status: 'True', reason: 'FirewallBypassed', message }
    : { status: 'Unknown', reason: 'ReplicasAwaited', message }
}
