// Scenarios with a scripted UPnP router on loopback, for behavior that miniupnpd cannot be configured to
// have.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import { text } from 'node:stream/consumers'
import { elementText, SSDP_PORT } from '@skep/wire/net/upnp.ts'
import { DIRECT_NETWORK } from '../../network/network.ts'
import { discoverUpnp } from '../../network/port-mapping/upnp.ts'

const ROUTER = '127.0.0.2'
const OTHER_HOST = '127.0.0.3'
const REQUEST = { transport: 'TCP', internalPort: 6881, externalPort: 6881, lifetimeSeconds: 3600 } as const

type Script = {
  readonly description: string
  /** Returns the content of the response element, or a UPnP error code, or a URL to redirect to. */
  respond(action: string, body: string, path: string): string | number | URL
}

function service(kind: string, controlUrl: string): string {
  return `<service><serviceType>urn:schemas-upnp-org:service:${kind}:1</serviceType><controlURL>${controlUrl}</controlURL></service>`
}

/** Maps a port on the scripted router. Fails if the agent contacts another host, which SSDP also names. */
async function mapOn({ description, respond }: Script) {
  const contactedHosts = new Set<string>()
  const reply = (response: ServerResponse, action: string, result: string | number | URL): unknown =>
    result instanceof URL
      ? response.writeHead(307, { location: result.href }).end()
      : typeof result === 'number'
        ? response.writeHead(500).end(`<errorCode>${result}</errorCode>`)
        : response.end(`<u:${action}Response>${result}</u:${action}Response>`)
  await using http = createServer(async (request, response) => {
    contactedHosts.add(request.socket.localAddress!)
    const action = /#(\w+)/.exec(String(request.headers.soapaction))?.[1]
    response.setHeader('connection', 'close')
    if (action === undefined) response.end(description)
    else reply(response, action, respond(action, await text(request), request.url!))
  }).listen(80, '0.0.0.0')
  await using ssdp = createSocket('udp4').bind(SSDP_PORT, ROUTER)
  await Promise.all([once(http, 'listening'), once(ssdp, 'listening')])
  ssdp.on('message', (_, { port, address }) => {
    for (const host of [OTHER_HOST, ROUTER])
      ssdp.send(
        `HTTP/1.1 200 OK\r\nST: InternetGatewayDevice\r\nLocation: http://${host}/\r\n\r\n`,
        port,
        address,
      )
  })
  let rejectedCount = 0
  const { signal } = new AbortController()
  const route = { localAddress: '127.0.0.1', routerAddress: ROUTER }
  const link = {
    ...route,
    network: DIRECT_NETWORK,
    pcpNonce: new Uint8Array(),
    signal,
    onRejectedMessage: () => void rejectedCount++,
  }
  try {
    return await (await discoverUpnp(link, signal)).map(REQUEST)
  } finally {
    assert.deepEqual([...contactedHosts], [ROUTER])
    assert.ok(rejectedCount > 0, 'the SSDP response for another host is counted')
  }
}

export const SCRIPTED_SCENARIOS: Readonly<Record<string, () => Promise<void>>> = {
  async 'UPnP never follows a control URL or a redirect to another host'() {
    const url = new URL(`http://${OTHER_HOST}/`)
    const respond = () => url
    await assert.rejects(
      mapOn({ description: service('WANIPConnection', url.href), respond }),
      /no port mapping service/,
    )
    const description = `<URLBase>${url}</URLBase>${service('WANIPConnection', '/ip')}`
    await assert.rejects(mapOn({ description, respond }), /redirect to another host/)
  },
  async 'UPnP uses the connected service and the lease that the router granted'() {
    const granted = await mapOn({
      description: service('WANIPConnection', '/ip') + service('WANPPPConnection', 'ppp'),
      respond: (action, _, path) =>
        path === '/ppp'
          ? '<NewLeaseDuration>20</NewLeaseDuration>'
          : action === 'GetExternalIPAddress'
            ? ''
            : 501,
    })
    assert.deepEqual(granted, { ...REQUEST, lifetimeSeconds: 20 })
  },
  async 'UPnP deletes its old mapping if a renewal gets another port, but not that of another host'() {
    for (const owner of ['127.0.0.1', OTHER_HOST]) {
      const deletedPorts: unknown[] = []
      const respond: Script['respond'] = (action, body) => {
        const port = elementText(body, 'NewExternalPort')
        if (action === 'DeletePortMapping') deletedPorts.push(port)
        if (action === 'AddPortMapping' && port === '6881') return 718
        return `<NewInternalPort>6881</NewInternalPort><NewInternalClient>${owner}</NewInternalClient>`
      }
      const granted = await mapOn({ description: service('WANIPConnection', '/ip'), respond })
      assert.notEqual(granted.externalPort, 6881)
      assert.deepEqual(deletedPorts, owner === OTHER_HOST ? [] : ['6881'])
    }
  },
  async 'UPnP falls back to a permanent lease'() {
    const respond: Script['respond'] = (action, body) =>
      action === 'AddPortMapping' && elementText(body, 'NewLeaseDuration') !== '0' ? 725 : ''
    assert.deepEqual(await mapOn({ description: service('WANIPConnection', '/ip'), respond }), REQUEST)
  },
}
