// Failure messages for WebSocket clients.

import { WEB_FROM } from '../../swarm/peers/socket-owners.ts'

export const RATE_LIMITED_MESSAGE = 'too many browsers come from your address: try again in some minutes'
export const CANNOT_STORE = 'tracker cannot store this now, try again'
export const COMMIT_TIMED_OUT = 'tracker could not store this in time'

export const clusterVersionMessage = (level: number): string =>
  `browsers are served from level ${WEB_FROM} on, and this cluster works at level ${level}: it rises by itself ` +
  'once every replica has run a version that knows it for a while (skep ctl status)'
