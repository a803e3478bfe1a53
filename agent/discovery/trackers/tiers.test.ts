// Tests tracker selection and announce timing, with data-driven cases and randomized invariant checks.

import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { test } from 'node:test'
import { type Case, integerOption, runCases } from '@skep/testing/datadriven.ts'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type AnnounceOutcome, type AnnounceStats, type PendingAnnounce, TrackerTiers } from './tiers.ts'

const TESTDATA_URL = new URL('testdata/', import.meta.url)

type TrackerBehavior = { reply: AnnounceOutcome; replyDelayMs: number }

function successReply(c?: Case): AnnounceOutcome {
  return {
    kind: 'success',
    intervalSeconds: c === undefined ? 1800 : integerOption(c, 'interval', 1800),
    minIntervalSeconds: c?.options.has('min') ? integerOption(c, 'min') : null,
    trackerEndpoint: '192.0.2.1:6969',
    seeders: 0,
    leechers: 0,
    warning: '',
    returnedPeerCount: c === undefined ? 3 : integerOption(c, 'peers', 3),
  }
}

/** One torrent with scripted trackers and a virtual clock. */
class TiersSimulation {
  readonly clock = new VirtualClock()
  readonly logLines: string[] = []
  readonly behaviorByTrackerUrl = new Map<string, TrackerBehavior>()
  readonly tiers: TrackerTiers
  stats: AnnounceStats = { uploaded: 0, downloaded: 0, left: 100, peersWanted: 50 }
  /** Trackers that other torrents have found unresponsive. */
  readonly unresponsiveUrls = new Set<string>()
  onAnnounce: (announce: PendingAnnounce) => void = () => {}
  private latestTimerId = 0

  constructor(isPrivate: boolean, random01: () => number) {
    // Trackers r1, r2, ... are replicas of one cluster.
    this.tiers = new TrackerTiers(isPrivate, random01, {
      isSameTracker: (a, b) => a === b || (a.startsWith('r') && b.startsWith('r')),
      isUnresponsive: (url) => this.unresponsiveUrls.has(url),
    })
  }

  log(text: string): void {
    this.logLines.push(`${(this.clock.now() / 1000).toFixed(1).padStart(7)}  ${text}`)
  }

  sendDueAnnounces(): void {
    const generation = ++this.latestTimerId
    for (const announce of this.tiers.takeDueAnnounces(this.clock.now(), this.stats)) this.send(announce)
    const next = this.tiers.nextWakeupAtMs(this.clock.now(), this.stats)
    if (next < Number.POSITIVE_INFINITY)
      this.clock.after(
        next - this.clock.now(),
        () => generation === this.latestTimerId && this.sendDueAnnounces(),
      )
  }

  private send(announce: PendingAnnounce): void {
    const { url } = announce.tracker
    const { reply, replyDelayMs } = this.behaviorByTrackerUrl.get(url) ?? {
      reply: successReply(),
      replyDelayMs: 100,
    }
    this.log(`announce to ${url}${announce.event === '' ? '' : `: ${announce.event}`}`)
    this.onAnnounce(announce)
    const sentStats = this.stats
    this.tiers.recordAnnounceSent(announce.tracker, this.clock.now())
    this.clock.after(replyDelayMs, () => {
      if (reply.kind !== 'success') this.log(`${url} ${reply.kind === 'silent' ? 'times out' : 'fails'}`)
      this.tiers.recordReply(announce, reply, this.clock.now(), this.stats, sentStats)
      this.sendDueAnnounces()
    })
  }

  advanceClock(ms: number): void {
    const end = this.clock.now() + ms
    this.clock.after(ms, () => {})
    while (this.clock.nextDueMs() <= end) this.clock.runNextEvent()
  }
}

function parseReplyCase(c: Case): AnnounceOutcome {
  if (c.args[1] === 'responds') return successReply(c)
  if (c.args[1] === 'unresponsive') return { kind: 'silent', reason: '' }
  const retry = c.options.get('retry')
  return {
    kind: 'refused',
    reason: '',
    retryAfterSeconds: retry === undefined ? null : retry === 'never' ? 'never' : Number(retry),
  }
}

for (const file of readdirSync(TESTDATA_URL).filter((name) => name.startsWith('tiers-')))
  test(`tracker tiers: ${file}`, async () => {
    let world = new TiersSimulation(false, () => 0)
    const commands: Record<string, (c: Case) => void> = {
      torrent(c) {
        world = new TiersSimulation(c.args.includes('private'), () => 0)
        world.tiers.setTrackers(
          c.input.split('\n').map((line) => line.split(' ')),
          (url) => (url.startsWith('ws') ? 'no WebRTC' : null),
        )
      },
      tracker(c) {
        const silent = c.args[1] === 'unresponsive'
        const replyDelayMs = integerOption(c, 'after', silent ? 45_000 : 100)
        world.behaviorByTrackerUrl.set(c.args[0]!, { reply: parseReplyCase(c), replyDelayMs })
      },
      stats(c) {
        world.stats = {
          ...world.stats,
          left: integerOption(c, 'left', 100),
          peersWanted: integerOption(c, 'wanted', 50),
          isSizeUnknown: c.options.get('size') === 'unknown',
        }
        world.sendDueAnnounces()
      },
      advance(c) {
        world.sendDueAnnounces()
        world.advanceClock(Number(c.args[0]) * 1000)
      },
      completed() {
        world.stats = { ...world.stats, left: 0, peersWanted: 0 }
        world.tiers.markDownloadCompleted()
        world.sendDueAnnounces()
      },
      unresponsive: (c) => void world.unresponsiveUrls.add(c.args[0]!),
      reannounce() {
        world.tiers.reannounce(world.clock.now())
        world.sendDueAnnounces()
      },
      stop() {
        world.log(`stopped to: ${world.tiers.listTrackersToNotify().map(({ url }) => url)}`)
      },
    }
    await runCases(new URL(file, TESTDATA_URL), (c) => {
      commands[c.command]!(c)
      return world.logLines.splice(0).join('\n')
    })
  })

/** Runs a torrent against random trackers whose behavior changes over time. */
function runRandomScenario(seed: number): void {
  const random = new Random(seed)
  const world = new TiersSimulation(random.chance(0.3), () => random.nextFraction())
  const urls = ['a', 'b', 'c', 'd', 'r1', 'r2', 'r3'].slice(0, random.between(1, 7))
  const tiers = urls
    .map((url) => [url])
    .reduce<string[][]>((result, tier) => {
      if (result.length > 0 && random.chance(0.4)) result.at(-1)!.push(...tier)
      else result.push(tier)
      return result
    }, [])
  world.tiers.setTrackers(tiers, () => null)
  const change = (): void => {
    const interval = random.between(60, 3600)
    const success: AnnounceOutcome = {
      ...(successReply() as AnnounceOutcome & { kind: 'success' }),
      intervalSeconds: interval,
      returnedPeerCount: random.below(3),
    }
    const reply = random.chance(0.6) ? success : random.chance(0.5) ? noResponseReply : failureReply
    world.behaviorByTrackerUrl.set(random.pick(urls), {
      reply,
      replyDelayMs: random.chance(0.2) ? 40_000 : 100,
    })
  }
  const known = new Map<string, { untilMs: number; completed: number }>()
  let completions = 0
  world.onAnnounce = ({ tracker, event }) => {
    const { reply, replyDelayMs } = world.behaviorByTrackerUrl.get(tracker.url) ?? {
      reply: successReply(),
      replyDelayMs: 100,
    }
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
    // After a failed announce, stop checking this tracker's interval, because an early retry is allowed.
    if (reply.kind !== 'success') {
      if (before !== undefined) before.untilMs = 0
      return
    }
    world.clock.after(replyDelayMs, () => {
      if (event === 'completed') completions++
      const completed = (known.get(tracker.url)?.completed ?? 0) + (event === 'completed' ? 1 : 0)
      known.set(tracker.url, { untilMs: now + reply.intervalSeconds * 1000, completed })
    })
  }
  world.sendDueAnnounces()
  for (let i = 0; i < 30; i++) {
    if (random.chance(0.7)) change()
    if (i === 15) {
      world.stats = { ...world.stats, left: 0, peersWanted: 0 }
      world.tiers.markDownloadCompleted()
      world.sendDueAnnounces()
    }
    world.advanceClock(random.exponential(600_000))
  }
  for (const url of urls) world.behaviorByTrackerUrl.set(url, { reply: successReply(), replyDelayMs: 100 })
  world.advanceClock(7_200_000)
  assert.ok(completions > 0, `seed ${seed}: no tracker received completed`)
  assert.ok(
    world.tiers.trackers.some(({ state }) => state === 'working'),
    `seed ${seed}: no tracker works`,
  )
  const stoppedUrls = world.tiers.listTrackersToNotify().map(({ url }) => url)
  for (const url of known.keys())
    assert.ok(stoppedUrls.includes(url), `seed ${seed}: ${url} did not receive stopped`)
}

const noResponseReply: AnnounceOutcome = { kind: 'silent', reason: '' }
const failureReply: AnnounceOutcome = { kind: 'refused', reason: '', retryAfterSeconds: null }

test('with random trackers, respects intervals, sends completed once and sends stopped to every tracker that lists the peer', () => {
  for (let seed = 1; seed <= 60; seed++) runRandomScenario(seed)
})
