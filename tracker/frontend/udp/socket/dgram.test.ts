// Runs the shared UDP socket tests on node:dgram. When bound to a wildcard address, it cannot respond from
// the address that the request was sent to.

import { registerProxyPortTests } from '../protocol/proxied.case.ts'
import { registerSocketTests } from './socket.case.ts'

registerSocketTests('dgram', { useDgram: true, respondsFromRequestDestination: false })
registerProxyPortTests('dgram', true)
