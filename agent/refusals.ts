// Why a torrent cannot do what was asked of it yet.

import { Refusal } from './control/refusal.ts'

export const NOT_KNOWN = (): Refusal =>
  new Refusal('impossible', 'the metadata of the torrent has not been downloaded yet')

export const RESTS = (): Refusal =>
  new Refusal('impossible', 'the torrent is not running; start it with skep agent resume')

export const STOPS = (): Refusal => new Refusal('impossible', 'the agent is shutting down')
