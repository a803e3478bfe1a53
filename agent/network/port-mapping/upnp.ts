// The UPnP client, for Internet Gateway Devices of versions 1 and 2. It contacts only the router's address,
// also after a redirect, so that a device on the LAN cannot make the agent fetch URLs on other hosts.

import { randomInt } from 'node:crypto'
import type { MappingRequest } from '@skep/wire/net/pcp.ts'
import {
  type ConnectionService,
  decodeConnectionServices,
  decodeSsdpLocation,
  elementNumber,
  elementText,
  encodeSoapRequest,
  encodeSsdpSearch,
  type SoapArguments,
  SSDP_GROUP,
  SSDP_PORT,
} from '@skep/wire/net/upnp.ts'
import { newAddressPolicy } from '../address-policy.ts'
import { type FetchLimits, fetchWithLimits } from '../fetch.ts'
import { type DiscoverRouter, exchangeDatagrams, type RouterLink } from './router.ts'

const HTTP_LIMITS = { maxBytes: 256 * 1024, timeoutMs: 5000 }
/** Maximum number of requests for one mapping, with different ports or lifetimes. */
const MAX_MAPPING_ATTEMPTS = 5
/** Error codes of WANIPConnection:2, section 2.5.16. */
const NOT_AUTHORIZED = 606
const PORT_CONFLICT = 718
const CONFLICT_WITH_OTHER_MECHANISM = 729
const ONLY_PERMANENT_LEASES = 725

class SoapError extends Error {
  code = 0
}

type CallAction = (action: string, args?: SoapArguments) => Promise<string>

export const discoverUpnp: DiscoverRouter = async (link, signal) => {
  // Routers respond to a unicast search without a random delay, but UPnP 1.0 has only the multicast search.
  const searches = [link.routerAddress, SSDP_GROUP].flatMap((host) =>
    ([1, 2] as const).map((version) => [encodeSsdpSearch(host, version), SSDP_PORT, host] as const),
  )
  const searchLink = { ...link, signal }
  const location = await exchangeDatagrams(searchLink, searches, (bytes) =>
    decodeSsdpLocation(bytes, link.routerAddress),
  )
  const services = decodeConnectionServices((await fetchFromRouter(searchLink, location)).text, location)
  if (services.length === 0) {
    link.onRejectedMessage()
    throw new Error('the device description lists no port mapping service on the router')
  }
  // A router can list both an IP and a PPP connection. Only the one in use has an external address.
  let service = services[0]!
  for (const other of services.slice(1))
    if (!(await getExternalAddress(actionCaller(searchLink, service)).catch(() => {}))) service = other
  const call = actionCaller(link, service)
  const unmap = (mapping: MappingRequest) => call('DeletePortMapping', mappingKey(mapping))
  return {
    protocol: 'UPnP',
    async map(request) {
      const granted = await addMapping(call, request, link.localAddress, service.type.endsWith(':2'))
      // Some routers report a conflict when a mapping is renewed, and keep it beside the new one.
      if (
        granted.externalPort !== request.externalPort &&
        (await isOwnMapping(call, request, link.localAddress))
      )
        await unmap(request).catch(() => {})
      return granted
    },
    unmap,
    getExternalAddress: () => getExternalAddress(call),
  }
}

async function getExternalAddress(call: CallAction): Promise<string | undefined> {
  const address = elementText(await call('GetExternalIPAddress'), 'NewExternalIPAddress')
  return address === '0.0.0.0' ? undefined : address
}

function mappingKey({ externalPort, transport }: MappingRequest): SoapArguments {
  return {
    NewRemoteHost: '',
    NewExternalPort: externalPort,
    NewProtocol: transport,
  }
}

/** True if the router forwards the mapping's external port to its internal port on `client`. */
async function isOwnMapping(call: CallAction, mapping: MappingRequest, client: string): Promise<boolean> {
  const entry = await call('GetSpecificPortMappingEntry', mappingKey(mapping)).catch(() => '')
  const internalPort = elementNumber(entry, 'NewInternalPort', 65_535)
  return elementText(entry, 'NewInternalClient') === client && internalPort === mapping.internalPort
}

/** Adds a mapping. If the port is taken, a version 2 router chooses another. Version 1 gets random ones. */
async function addMapping(
  call: CallAction,
  request: MappingRequest,
  client: string,
  isVersion2: boolean,
): Promise<MappingRequest> {
  const mapping = { ...request }
  let action = 'AddPortMapping'
  for (let attempt = 1; ; attempt++)
    try {
      const response = await call(action, {
        ...mappingKey(mapping),
        NewInternalPort: mapping.internalPort,
        NewInternalClient: client,
        NewEnabled: 1,
        NewPortMappingDescription: 'Skep',
        NewLeaseDuration: mapping.lifetimeSeconds,
      })
      mapping.externalPort = elementNumber(response, 'NewReservedPort', 65_535) || mapping.externalPort
      break
    } catch (error) {
      if (!(error instanceof SoapError) || attempt === MAX_MAPPING_ATTEMPTS) throw error
      if (error.code === ONLY_PERMANENT_LEASES) mapping.lifetimeSeconds = 0
      else if (![NOT_AUTHORIZED, PORT_CONFLICT, CONFLICT_WITH_OTHER_MECHANISM].includes(error.code))
        throw error
      else if (isVersion2 && attempt === 1) action = 'AddAnyPortMapping'
      else [action, mapping.externalPort] = ['AddPortMapping', randomInt(49_152, 65_536)]
    }
  // The router may shorten the lease, and reports that only when it is asked for the entry.
  const entry = await call('GetSpecificPortMappingEntry', mappingKey(mapping)).catch(() => '')
  const grantedSeconds = elementNumber(entry, 'NewLeaseDuration', request.lifetimeSeconds)
  return { ...mapping, lifetimeSeconds: grantedSeconds || request.lifetimeSeconds }
}

/** Returns a function that calls an action of the service, and resolves to the XML of the response. */
function actionCaller(link: RouterLink, { type, controlUrl }: ConnectionService): CallAction {
  return async (action, args = {}) => {
    const { status, text } = await fetchFromRouter(link, controlUrl, {
      headers: { 'Content-Type': 'text/xml; charset="utf-8"', SOAPAction: `"${type}#${action}"` },
      postBody: encodeSoapRequest(type, action, args),
    })
    const code = elementNumber(text, 'errorCode', 999)
    if (code !== 0) throw Object.assign(new SoapError(`${action} failed with error ${code}`), { code })
    if (status === 200 && text.includes(`${action}Response`)) return text
    link.onRejectedMessage()
    throw new Error(`invalid response to ${action} (HTTP status ${status})`)
  }
}

async function fetchFromRouter(
  { network, localAddress, routerAddress, signal }: RouterLink,
  url: string,
  request: Pick<FetchLimits, 'headers' | 'postBody'> = {},
): Promise<{ status: number; text: string }> {
  const addressPolicy: FetchLimits['addressPolicy'] = {
    ...newAddressPolicy([], network),
    resolveAllowedAddresses: async ({ host }) =>
      host === routerAddress
        ? { ok: true, addresses: [host] }
        : { ok: false, reason: 'redirect to another host' },
  }
  // Routers map ports only for the address that the request comes from.
  const httpAgents = network.createHttpAgents({ localAddress })
  const fetched = await fetchWithLimits(url, {
    ...HTTP_LIMITS,
    ...request,
    addressPolicy,
    httpAgents,
    signal,
  })
  if (!fetched.ok) throw new Error(fetched.reason)
  return { status: fetched.status, text: new TextDecoder().decode(fetched.bytes) }
}
