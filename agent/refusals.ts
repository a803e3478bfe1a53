// Why a torrent cannot do what was asked of it yet.

import { Refusal } from './control/refusal.ts'

export const NOT_KNOWN = (): Refusal =>
  new Refusal('impossible', 'only its hash is known until a peer has told what is in it')

export const RESTS = (): Refusal => new Refusal('impossible', 'it does not run; skep agent resume starts it')

export const STOPS = (): Refusal => new Refusal('impossible', 'the agent stops')
