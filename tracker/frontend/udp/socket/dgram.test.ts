// Runs the shared UDP socket tests on node:dgram. When bound to a wildcard address, it cannot respond from
// the address that the request was sent to.

import { proxiedCases } from '../protocol/proxied.case.ts'
import { socketCases } from './socket.case.ts'

socketCases('dgram', { useDgram: true, respondsFromRequestAddress: false })
proxiedCases('dgram', true)
