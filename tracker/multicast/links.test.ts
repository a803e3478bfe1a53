// Tests finding the interface of the default route, which is used if none is configured.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseIpv4DefaultInterface, parseIpv6DefaultInterface } from './links.ts'

const ROUTE_TABLE_HEADER =
  'Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n'

test('the IPv4 default route with the lowest metric wins, and other routes are ignored', () => {
  const route = (name: string, destination: string, metric: number, mask: string): string =>
    `${name}\t${destination}\t0100A8C0\t0003\t0\t0\t${metric}\t${mask}\t0\t0\t0\n`
  const lan = route('eth1', '0000A8C0', 0, '00FFFFFF')
  assert.equal(
    parseIpv4DefaultInterface(
      ROUTE_TABLE_HEADER +
        lan +
        route('wlan0', '00000000', 600, '00000000') +
        route('eth0', '00000000', 100, '00000000'),
    ),
    'eth0',
  )
  // The 0.0.0.0/1 route that VPNs install is not a default route.
  assert.equal(
    parseIpv4DefaultInterface(ROUTE_TABLE_HEADER + lan + route('tun0', '00000000', 0, '00000080')),
    null,
  )
})

test('the IPv6 default route with the lowest metric wins, and the loopback reject route is ignored', () => {
  const zero = '0'.repeat(32)
  const route = (name: string, destination: string, bits: string, metric: string): string =>
    `${destination} ${bits} ${zero} 00 ${zero} ${metric} 00000001 00000000 00000003 ${name.padStart(8)}\n`
  const none = route('lo', zero, '00', 'ffffffff')
  assert.equal(parseIpv6DefaultInterface(none + route('eth0', 'fd'.padEnd(32, '0'), '40', '00000100')), null)
  assert.equal(
    parseIpv6DefaultInterface(
      none + route('wlan0', zero, '00', '00000258') + route('eth0', zero, '00', '00000064'),
    ),
    'eth0',
  )
})
