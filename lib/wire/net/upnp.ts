// Messages of a UPnP Internet Gateway Device (IGD), versions 1 and 2: SSDP discovery, the device description
// and SOAP control (UPnP Device Architecture 1.1, sections 1 to 3). Routers send malformed XML, so elements
// are found by name instead of by parsing the document. Rejects URLs on any host other than the router.

export const SSDP_GROUP = '239.255.255.250'
export const SSDP_PORT = 1900
const MAX_SERVICES = 4
const CONNECTION_SERVICE_TYPE = /^urn:schemas-upnp-org:service:WAN(IP|PPP)Connection:[12]$/

/** A service of the router that can map ports. */
export type ConnectionService = { readonly type: string; readonly controlUrl: string }

/** Returns an M-SEARCH request to `host`, which is `SSDP_GROUP` or the router's address. */
export function encodeSsdpSearch(host: string, igdVersion: 1 | 2): Uint8Array {
  return new TextEncoder().encode(
    `M-SEARCH * HTTP/1.1\r\nHOST: ${host}:${SSDP_PORT}\r\nMAN: "ssdp:discover"\r\nMX: 1\r\n` +
      `ST: urn:schemas-upnp-org:device:InternetGatewayDevice:${igdVersion}\r\n\r\n`,
  )
}

/** Returns the description URL in a gateway's search response, or null if there is no valid one. */
export function decodeSsdpLocation(bytes: Uint8Array, routerAddress: string): string | null {
  const text = new TextDecoder().decode(bytes)
  if (!/^HTTP\/1\.\d 200/.test(text) || !/InternetGatewayDevice/i.test(text)) return null
  return urlOnRouter(/^location:[ \t]*(\S+)/im.exec(text)?.[1], undefined, routerAddress)
}

/** Returns the connection services in the device description that was fetched from the URL `location`. */
export function decodeConnectionServices(xml: string, location: string): ConnectionService[] {
  const routerAddress = new URL(location).hostname
  const base = urlOnRouter(elementText(xml, 'URLBase'), location, routerAddress) ?? location
  const services = xml.split(/<\/(?:\w+:)?service>/i).flatMap((service) => {
    const type = elementText(service, 'serviceType') ?? ''
    const controlUrl = urlOnRouter(elementText(service, 'controlURL'), base, routerAddress)
    return CONNECTION_SERVICE_TYPE.test(type) && controlUrl !== null ? [{ type, controlUrl }] : []
  })
  return services.slice(0, MAX_SERVICES)
}

export type SoapArguments = Readonly<Record<string, string | number>>

/** Returns the body of a SOAP request. The order of `args` matters, and their values are not escaped. */
export function encodeSoapRequest(serviceType: string, action: string, args: SoapArguments): string {
  const elements = Object.entries(args).map(([name, value]) => `<${name}>${value}</${name}>`)
  return (
    '<?xml version="1.0"?>\r\n<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/" ' +
    's:encodingStyle="http://schemas.xmlsoap.org/soap/encoding/"><s:Body>' +
    `<u:${action} xmlns:u="${serviceType}">${elements.join('')}</u:${action}></s:Body></s:Envelope>\r\n`
  )
}

/** Returns the text of the first element with this name, in any namespace. */
export function elementText(xml: string, name: string): string | undefined {
  return new RegExp(`<(?:\\w+:)?${name}(?:\\s[^<>]*)?>([^<]*)<`, 'i')
    .exec(xml)?.[1]
    ?.trim()
    .replaceAll('&amp;', '&')
}

/** Returns the value of the first element with this name, or 0 unless it is an integer from 1 to `max`. */
export function elementNumber(xml: string, name: string, max: number): number {
  const value = Number(elementText(xml, name))
  return Number.isInteger(value) && value > 0 && value <= max ? value : 0
}

function urlOnRouter(text: string | undefined, base: string | undefined, router: string): string | null {
  const url = text ? URL.parse(text, base) : null
  return url?.protocol === 'http:' && url.hostname === router ? url.href : null
}
