// The PCP (RFC 6887) and NAT-PMP (RFC 6886) clients.

import {
  decodePcpResponse,
  encodeNatPmpMap,
  encodePcpAnnounce,
  encodePcpMap,
  type MappingRequest,
  NAT_PMP_ADDRESS_REQUEST,
  PCP_SERVER_PORT,
  type PcpResponse,
} from '@skep/wire/net/pcp.ts'
import { type DiscoverRouter, exchangeDatagrams, type RouterLink } from './router.ts'

export const discoverPcp: DiscoverRouter = async (link, signal) => {
  await sendRequest({ ...link, signal }, encodePcpAnnounce(link.localAddress))
  let externalAddress: string | undefined
  const map = async (request: MappingRequest): Promise<MappingRequest> => {
    const response = await sendRequest(link, encodePcpMap(request, link.localAddress, link.pcpNonce), request)
    externalAddress = response.externalAddress
    return response.mapping!
  }
  return {
    protocol: 'PCP',
    map,
    unmap: (granted) => map(deletionOf(granted)),
    getExternalAddress: async () => externalAddress,
  }
}

export const discoverNatPmp: DiscoverRouter = async (link, signal) => {
  await sendRequest({ ...link, signal }, NAT_PMP_ADDRESS_REQUEST)
  const map = async (request: MappingRequest): Promise<MappingRequest> =>
    (await sendRequest(link, encodeNatPmpMap(request), request)).mapping!
  const getExternalAddress = async () => (await sendRequest(link, NAT_PMP_ADDRESS_REQUEST)).externalAddress
  return { protocol: 'NAT-PMP', map, unmap: (granted) => map(deletionOf(granted)), getExternalAddress }
}

function deletionOf(granted: MappingRequest): MappingRequest {
  return {
    ...granted,
    externalPort: 0,
    lifetimeSeconds: 0,
  }
}

/** Resolves to the successful response. For a mapping request, the response must be about that mapping. */
async function sendRequest(
  link: RouterLink,
  bytes: Uint8Array,
  request?: MappingRequest,
): Promise<PcpResponse> {
  const isExpected = ({ error, mapping, nonce = link.pcpNonce }: PcpResponse): boolean =>
    error !== null ||
    (mapping?.transport === request?.transport &&
      mapping?.internalPort === request?.internalPort &&
      Buffer.compare(nonce, link.pcpNonce) === 0)
  const response = await exchangeDatagrams(
    link,
    [[bytes, PCP_SERVER_PORT, link.routerAddress]],
    (received) => {
      const decoded = decodePcpResponse(received)
      return decoded !== null && isExpected(decoded) ? decoded : null
    },
  )
  if (response.error !== null) throw new Error(response.error)
  return response
}
