// Checks the prefixes for reverse proxies against the routes. The chart's paths are generated from them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isWebSocketPath, matchTrackerRoute, TRACKER_PATH_PREFIXES } from './routes.ts'

const PASSKEY = 'k'.repeat(27)
const SEGMENTS = [PASSKEY, ...'t announce scrape announce.php scrape.php tracker socket app stats'.split(' ')]

function pathsOf(depth: number): string[] {
  return depth === 0
    ? ['']
    : ['', ...pathsOf(depth - 1).flatMap((rest) => SEGMENTS.map((s) => `/${s}${rest}`))]
}

test('the prefixes cover each route that does not begin with a passkey, in whole segments', () => {
  const isCovered = (path: string) =>
    TRACKER_PATH_PREFIXES.some((prefix) => `${path}/`.startsWith(prefix.replace(/\/?$/, '/')))
  const served = pathsOf(3).filter((path) => matchTrackerRoute(path) !== null || isWebSocketPath(path))
  assert.ok(served.includes(`/t/${PASSKEY}/announce`))
  assert.deepEqual(
    served.filter((path) => !isCovered(path) && !path.startsWith(`/${PASSKEY}/`)),
    [],
  )
})
