// Tests tracker selection and announce timing, with data-driven cases and randomized invariant checks.

import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { test } from 'node:test'
import { type Case, integerOption, runCases } from '@skep/testing/datadriven.ts'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type AnnounceStats, type PendingAnnounce, type Reply, Tiers } from './tiers.ts'

const FOLDER = new URL('testdata/', import.meta.url)

type Behaviour = { reply: Reply; afterMs: number }
const answered = (c?: Case): Reply => ({
  kind: 'answered',
  intervalSeconds: c === undefined ? 1800 : integerOption(c, 'interval', 1800),
  minIntervalSeconds: c?.options.has('min') ? integerOption(c, 'min') : null,
  from: '192.0.2.1:6969',
  ...{ seeders: 0, leechers: 0, warning: '', peersCount: c === undefined ? 3 : integerOption(c, 'peers', 3) },
})

/** One torrent with scripted trackers and a virtual clock. */
class World {
  readonly clock = new VirtualClock()
  readonly lines: string[] = []
  readonly behaviours = new Map<string, Behaviour>()
  readonly tiers: Tiers
  facts: AnnounceStats = { uploaded: 0, downloaded: 0, left: 100, wanted: 50 }
  /** Trackers that other torrents have found unresponsive. */
  readonly silent = new Set<string>()
  onAsk: (ask: PendingAnnounce) => void = () => {}
  private generation = 0

  constructor(isPrivate: boolean, random01: () => number) {
    // Trackers r1, r2, ... are replicas of one cluster.
    this.tiers = new Tiers(isPrivate, random01, {
      same: (a, b) => a === b || (a.startsWith('r') && b.startsWith('r')),
      silent: (url) => this.silent.has(url),
    })
  }

  say(text: string): void {
    this.lines.push(`${(this.clock.now() / 1000).toFixed(1).padStart(7)}  ${text}`)
  }

  turn(): void {
    const generation = ++this.generation
    for (const ask of this.tiers.due(this.clock.now(), this.facts)) this.ask(ask)
    const next = this.tiers.nextMs(this.clock.now(), this.facts)
    if (next < Number.POSITIVE_INFINITY)
      this.clock.after(next - this.clock.now(), () => generation === this.generation && this.turn())
  }

  private ask(ask: PendingAnnounce): void {
    const { url } = ask.tracker
    const { reply, afterMs } = this.behaviours.get(url) ?? { reply: answered(), afterMs: 100 }
    this.say(`asks ${url}${ask.event === '' ? '' : `: ${ask.event}`}`)
    this.onAsk(ask)
    this.tiers.asked(ask.tracker, this.clock.now())
    this.clock.after(afterMs, () => {
      if (reply.kind !== 'answered') this.say(`${url} ${reply.kind === 'silent' ? 'is silent' : 'refuses'}`)
      this.tiers.heard(ask, reply, this.clock.now(), this.facts)
      this.turn()
    })
  }

  pass(ms: number): void {
    const end = this.clock.now() + ms
    this.clock.after(ms, () => {})
    while (this.clock.next() <= end) this.clock.step()
  }
}

const reply = (c: Case): Reply => {
  if (c.words[1] === 'answers') return answered(c)
  if (c.words[1] === 'silent') return { kind: 'silent', reason: '' }
  const retry = c.options.get('retry')
  return {
    ...{ kind: 'refused', reason: '' },
    retrySeconds: retry === undefined ? null : retry === 'never' ? 'never' : Number(retry),
  }
}

for (const file of readdirSync(FOLDER).filter((name) => name.startsWith('tiers-')))
  test(`tracker tiers: ${file}`, async () => {
    let world = new World(false, () => 0)
    const commands: Record<string, (c: Case) => void> = {
      torrent(c) {
        world = new World(c.words.includes('private'), () => 0)
        world.tiers.set(
          c.input.split('\n').map((line) => line.split(' ')),
          (url) => (url.startsWith('ws') ? 'no WebRTC' : null),
        )
      },
      tracker(c) {
        const silent = c.words[1] === 'silent'
        const afterMs = integerOption(c, 'after', silent ? 45_000 : 100)
        world.behaviours.set(c.words[0]!, { reply: reply(c), afterMs })
      },
      facts(c) {
        world.facts = {
          ...world.facts,
          left: integerOption(c, 'left', 100),
          wanted: integerOption(c, 'wanted', 50),
        }
        world.turn()
      },
      pass(c) {
        world.turn()
        world.pass(Number(c.words[0]) * 1000)
      },
      completed() {
        world.facts = { ...world.facts, left: 0, wanted: 0 }
        world.tiers.completed()
        world.turn()
      },
      silent: (c) => void world.silent.add(c.words[0]!),
      again() {
        world.tiers.again(world.clock.now())
        world.turn()
      },
      leave() {
        world.say(`stopped to: ${world.tiers.leave().map(({ url }) => url)}`)
      },
    }
    await runCases(new URL(file, FOLDER), (c) => {
      commands[c.command]!(c)
      return world.lines.splice(0).join('\n')
    })
  })

/** Runs a torrent against random trackers whose behavior changes over time. */
function runRandomScenario(seed: number): void {
  const random = new Random(seed)
  const world = new World(random.chance(0.3), () => random.unit())
  const urls = ['a', 'b', 'c', 'd', 'r1', 'r2', 'r3'].slice(0, random.between(1, 7))
  const tiers = urls
    .map((url) => [url])
    .reduce<string[][]>((made, tier) => {
      if (made.length > 0 && random.chance(0.4)) made.at(-1)!.push(...tier)
      else made.push(tier)
      return made
    }, [])
  world.tiers.set(tiers, () => null)
  const change = (): void => {
    const interval = random.between(60, 3600)
    const success: Reply = {
      ...(answered() as Reply & { kind: 'answered' }),
      intervalSeconds: interval,
      peersCount: random.below(3),
    }
    const reply = random.chance(0.6) ? success : random.chance(0.5) ? silent : refuses
    world.behaviours.set(random.pick(urls), { reply, afterMs: random.chance(0.2) ? 40_000 : 100 })
  }
  const known = new Map<string, { untilMs: number; completed: number }>()
  let completions = 0
  world.onAsk = ({ tracker, event }) => {
    const { reply, afterMs } = world.behaviours.get(tracker.url) ?? { reply: answered(), afterMs: 100 }
    const now = world.clock.now()
    const before = known.get(tracker.url)
    const label = `seed ${seed}, ${now / 1000} s: ${tracker.url}`
    const first = event === 'started' || (event === 'completed' && completions === 0)
    assert.ok(
      before === undefined ? first : event !== 'started',
      `${label}: event ${event} does not match the tracker's state`,
    )
    if (event === '') assert.ok(now >= before!.untilMs, `${label}: announced before the interval elapsed`)
    if (event === 'completed') assert.equal(before?.completed ?? 0, 0, `${label}: completed twice`)
    // A failing tracker may be retried before its interval ends.
    if (reply.kind !== 'answered') {
      if (before !== undefined) before.untilMs = 0
      return
    }
    world.clock.after(afterMs, () => {
      if (event === 'completed') completions++
      const completed = (known.get(tracker.url)?.completed ?? 0) + (event === 'completed' ? 1 : 0)
      known.set(tracker.url, { untilMs: now + reply.intervalSeconds * 1000, completed })
    })
  }
  world.turn()
  for (let i = 0; i < 30; i++) {
    if (random.chance(0.7)) change()
    if (i === 15) {
      world.facts = { ...world.facts, left: 0, wanted: 0 }
      world.tiers.completed()
      world.turn()
    }
    world.pass(random.exponential(600_000))
  }
  for (const url of urls) world.behaviours.set(url, { reply: answered(), afterMs: 100 })
  world.pass(7_200_000)
  assert.ok(completions > 0, `seed ${seed}: no tracker received completed`)
  assert.ok(
    world.tiers.trackers.some(({ state }) => state === 'working'),
    `seed ${seed}: no tracker works`,
  )
  const stoppedUrls = world.tiers.leave().map(({ url }) => url)
  for (const url of known.keys())
    assert.ok(stoppedUrls.includes(url), `seed ${seed}: ${url} did not receive stopped`)
}

const silent: Reply = { kind: 'silent', reason: '' }
const refuses: Reply = { kind: 'refused', reason: '', retrySeconds: null }

test('with random trackers, respects intervals, sends completed once and sends stopped to every joined tracker', () => {
  for (let seed = 1; seed <= 60; seed++) runRandomScenario(seed)
})
