// Tests which peers get an announce's offers, and the way of offers and answers between replicas.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { REFUSED } from '../../../threads/outcome.ts'
import {
  addressOf,
  answerTo,
  FakeClient,
  Fixture,
  INFO_HASH,
  idOf,
  OTHER_MEMBER_ID,
  offers,
} from '../fixtures/tracker.ts'
import { decodeRelayBody } from './relay.ts'

const FIVE_OFFERS = offers('1', '2', '3', '4', '5')

function replicaOfCluster(t: TestContext): Fixture {
  const w = new Fixture(t, { storesPeerDetails: true })
  w.relay.setReachableMembers([OTHER_MEMBER_ID])
  return w
}

function takeRelayed(w: Fixture) {
  return w.relayedMessages
    .splice(0)
    .flatMap(({ body }) => decodeRelayBody(body))
    .filter(({ type }) => type !== 'notice')
}

function receiveOffer(w: Fixture, from: string, to: string): void {
  const fields = JSON.stringify(['offer', INFO_HASH, idOf(from), idOf(to), 'id'])
  const message = JSON.stringify({ offer: { sdp: 'é' }, peer_id: idOf(from), offer_id: 'id' })
  w.tracker.signals.receiveRelayed(`${fields}\n${message}\n`, OTHER_MEMBER_ID, w.nowMs)
}

test('holds back an offer only while one from its recipient may still become a connection', (t) => {
  const w = new Fixture(t)
  const [ann, bob] = [new FakeClient(), new FakeClient()]
  const reachesBob = (): boolean => {
    w.announce(ann, 'ann', offers('back'))
    return bob.takeReceived().some(({ offer }) => offer !== undefined)
  }
  w.announce(ann, 'ann')
  w.announce(bob, 'bob', offers('1'))
  const [offer] = ann.takeReceived()
  w.advanceSeconds(5)
  assert.equal(reachesBob(), false, 'ann is gathering candidates')
  w.announce(ann, 'ann', answerTo(offer!))
  w.advanceSeconds(3)
  assert.equal(reachesBob(), false, 'they are connecting')
  w.advanceSeconds(1)
  assert.deepEqual([reachesBob(), reachesBob(), w.counts.offersCrossing], [true, true, 2])
  w.advanceSeconds(8)
  w.announce(bob, 'bob', offers('2'))
  assert.equal(ann.takeReceived().length, 1, 'bob has ignored the offers')
})

test('of two offers that cross between replicas, exactly one is delivered', (t) => {
  const deliveredCounts = [
    ['ann', 'bob'],
    ['bob', 'ann'],
  ].map(([local, remote]) => {
    const w = replicaOfCluster(t)
    const client = new FakeClient()
    w.addRemotePeer(remote!)
    w.announce(client, local!, offers('1'))
    receiveOffer(w, remote!, local!)
    return client.takeReceived().length
  })
  assert.deepEqual(deliveredCounts, [0, 1])
})

test("the recipient's other replicas hear of an offer, and hold back one that would cross it", (t) => {
  const [first, second] = [replicaOfCluster(t), replicaOfCluster(t)].map((w) => {
    const [ann, bob] = [new FakeClient(), new FakeClient()]
    w.announce(ann, 'ann')
    w.announce(bob, 'bob')
    for (const name of ['ann', 'bob']) w.addRemotePeer(name)
    return { w, ann, bob }
  })
  first!.w.announce(first!.ann, 'ann', offers('1'))
  assert.equal(first!.bob.takeReceived().length, 1)
  const { w, ann, bob } = second!
  for (const { body } of first!.w.relayedMessages)
    w.tracker.signals.receiveRelayed(body, OTHER_MEMBER_ID, w.nowMs)
  assert.deepEqual(bob.received, [])
  w.announce(bob, 'bob', offers('2'))
  assert.deepEqual([ann.takeReceived().length, w.counts.offersCrossing], [0, 1])
  w.advanceSeconds(8)
  w.announce(bob, 'bob', offers('3'))
  assert.equal(ann.takeReceived().length, 1)
})

test('a page that has reconnected leaves no first offers to the replica of its dead socket', (t) => {
  const w = replicaOfCluster(t)
  for (const name of ['ann', 'bob', 'cleo', 'dora']) w.addRemotePeer(name)
  w.announce(new FakeClient(), 'ann', FIVE_OFFERS)
  assert.equal(takeRelayed(w).length, 3)
})

test('first offers leave a share of the room only to a replica that is reachable', (t) => {
  const reachedCounts = [[OTHER_MEMBER_ID], []].map((reachableMembers) => {
    const w = replicaOfCluster(t)
    w.relay.setReachableMembers(reachableMembers)
    for (let i = 0; i < 9; i++) {
      w.announce(new FakeClient(), `other${i}`)
      w.addRemotePeer(`other${i}`)
    }
    w.addRemotePeer('ann')
    w.announce(new FakeClient(), 'ann', offers(...'123456789'))
    return w.counts.offersDelivered
  })
  assert.ok(reachedCounts[0]! < 9, 'the replicas divide the room')
  assert.equal(reachedCounts[1], 9)
})

test("an offer uses the recipient's socket on its own replica only if that has the first one's address", (t) => {
  const deliver = (address: string, isFirstReachable = true) => {
    const w = replicaOfCluster(t)
    const second = new FakeClient(address)
    w.addRemotePeer('far', { from: addressOf('9.9.9.9') })
    w.announce(second, 'far')
    if (!isFirstReachable) w.relay.setReachableMembers([])
    w.announce(new FakeClient(), 'bob', offers('1'))
    return { relayed: takeRelayed(w).length, local: second.takeReceived().length }
  }
  assert.deepEqual(deliver('9.9.9.9'), { relayed: 0, local: 1 })
  assert.deepEqual(deliver('6.6.6.6'), { relayed: 1, local: 0 })
  assert.deepEqual(deliver('6.6.6.6', false), { relayed: 0, local: 1 })
})

test('an answer returns only the way of its offer, even if the table does not know its recipient', (t) => {
  const w = replicaOfCluster(t)
  const [ann, otherSocketOfFar] = [new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann')
  w.announce(otherSocketOfFar, 'far')
  receiveOffer(w, 'far', 'ann')
  const [offer] = ann.takeReceived()
  assert.equal(offer!.offer!.sdp, 'é')
  w.announce(ann, 'ann', answerTo(offer!))
  assert.deepEqual([takeRelayed(w).map(({ to }) => to), otherSocketOfFar.received], [[idOf('far')], []])
  w.announce(ann, 'ann', answerTo(offer!))
  assert.deepEqual(takeRelayed(w), [], 'that way is used once')
})

test('half of the offers go to 10 neighbors among 310 peers, those at the same address first', (t) => {
  const w = replicaOfCluster(t)
  for (let i = 0; i < 300; i++) w.addRemotePeer(`far${i}`, { from: addressOf(`9.${i >> 8}.${i & 255}.9`) })
  for (let i = 0; i < 9; i++) w.addRemotePeer(`net${i}`, { from: addressOf(`8.1.1.${10 + i}`) })
  w.addRemotePeer('own', { from: addressOf('8.1.1.1') })
  const sender = new FakeClient('8.1.1.1')
  for (let i = 0; i < 20; i++) w.announce(sender, 'sender', FIVE_OFFERS)
  const recipients = takeRelayed(w).map(({ to }) => to)
  const countOf = (prefix: string) => recipients.filter((id) => id.startsWith(prefix)).length
  assert.deepEqual([recipients.length, countOf('own')], [100, 20])
  assert.ok(countOf('far') >= 40 && countOf('far') <= 60, `${countOf('far')} offers went far`)
  assert.ok(new Set(recipients).size > 40, 'the recipients vary')
})

test('offers reach the one live peer among 2,000 late ones', (t) => {
  const w = replicaOfCluster(t)
  for (let i = 0; i < 2000; i++) w.addRemotePeer(`--late${i}`, { isLate: true })
  w.addRemotePeer('live')
  const [reply] = w.announce(new FakeClient(), 'sender', offers('1'))
  assert.deepEqual([takeRelayed(w).map(({ to }) => to), reply!.interval], [[idOf('live')], 10])
})

test('counts every offer once, as delivered, as relayed or with a reason', (t) => {
  const w = replicaOfCluster(t)
  const [ann, bob, deaf] = [new FakeClient(), new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann', { ...FIVE_OFFERS, numwant: 2 })
  w.announce(deaf, 'deaf')
  deaf.isReading = false
  w.addRemotePeer('far')
  w.announce(bob, 'bob', offers('1', '2', '3'))
  w.announce(ann, 'ann', offers('1', '2', '3', '4'))
  w.tracker.signals.countDropped(w.relayedMessages[0]!.body)
  w.replica.commitResultToReport = REFUSED
  w.announce(new FakeClient(), 'cleo', FIVE_OFFERS)
  const counts = Object.entries(w.counts).filter(
    ([name, count]) => /^offers|^relayed/.test(name) && count > 0,
  )
  assert.deepEqual(Object.fromEntries(counts), {
    offers: 17,
    relayed: 2,
    offersDelivered: 1,
    offersIgnored: 3,
    offersRejected: 5,
    offersWithoutRecipient: 3,
    offersCrossing: 1,
    offersUnreachable: 2,
    offersLostInRelay: 1,
  })
})

for (const networkCount of [1, 4, 20])
  for (const offerCount of [1, 5])
    test(`a flood takes under a third of ${offerCount} offers from 20 pages in ${networkCount} networks`, (t) => {
      const w = replicaOfCluster(t)
      for (let i = 0; i < 1900; i++) w.addRemotePeer(`flood${i}`, { from: addressOf(`6.6.6.${i & 255}`) })
      const pages = Array.from({ length: 20 }, (_, i) => new FakeClient(`9.9.${i % networkCount}.${i}`))
      for (const [i, page] of pages.entries()) w.announce(page, `honest${i}`)
      for (let round = 0; round < 20; round++) {
        w.advanceSeconds(10)
        for (const [i, page] of pages.entries())
          w.announce(page, `honest${i}`, offers(...'12345'.slice(-offerCount)))
      }
      const share = takeRelayed(w).length / w.counts.offers
      assert.ok(share > 0 && share < 1 / 3, `the flood got a share of ${share}`)
    })

test('a repeated offer waits for the answer of its recipient, and then goes on to the rest of the room', (t) => {
  const w = new Fixture(t)
  const [ann, ...others] = Array.from({ length: 3 }, () => new FakeClient())
  const offerCounts = () => others.map(({ received }) => received.length)
  for (const [i, other] of others.entries()) w.announce(other, `other${i}`)
  const offer = offers('1')
  for (let i = 0; i < 4; i++) w.announce(ann!, 'ann', offer)
  w.advanceSeconds(7)
  assert.deepEqual([offerCounts(), w.counts.offersRepeated], [[1, 0], 3])
  w.advanceSeconds(1)
  assert.deepEqual([offerCounts(), w.counts.offersPassedOn], [[1, 1], 1])
  w.advanceSeconds(60)
  assert.deepEqual(offerCounts(), [1, 1], 'an offer stands only until the next announce is due')
})

test('a page that has met nine others at once checks each of those links within 24 s', (t) => {
  const w = new Fixture(t)
  const [ann, ...others] = Array.from({ length: 10 }, () => new FakeClient())
  w.announce(ann!, 'ann')
  for (const [i, other] of others.entries()) w.announce(other, `other${i}`, offers(...'123456789'))
  const offer = offers('1')
  for (const other of others) other.takeReceived()
  for (const seconds of [8, 10, 6]) {
    for (let i = 0; i < 2; i++) w.announce(ann!, 'ann', offer)
    for (let i = 0; i < 10 * seconds; i++) w.tracker.runPeriodicChecks((w.nowMs += 100))
  }
  assert.equal(others.filter(({ received }) => received.length === 0).length, 0)
})

test('an offer stands for an interval that many swarms have lengthened, but only in a room', (t) => {
  const passedOnCounts = [2, 13].map((otherCount) => {
    const w = new Fixture(t)
    for (let i = 0; i < otherCount; i++) w.announce(new FakeClient(), `other${i}`)
    const [ann, offer] = [new FakeClient(), offers('1')]
    for (let i = 1; i < 20; i++) w.announce(ann, 'ann', { info_hash: idOf(`swarm${i}`) })
    for (let i = 0; i < 2; i++) assert.equal(w.announce(ann, 'ann', offer)[0]!.interval, 14)
    w.advanceSeconds(10)
    return w.counts.offersPassedOn
  })
  assert.deepEqual(passedOnCounts, [1, 0])
})

test('a second connection of a peer, which gets no interval from the budget, leaves no standing offer', (t) => {
  const w = new Fixture(t)
  for (const name of ['ann', 'bob', 'cleo']) w.announce(new FakeClient(), name)
  const [second, offer] = [new FakeClient(), offers('1')]
  for (let i = 0; i < 2; i++) w.announce(second, 'ann', offer)
  w.advanceSeconds(10)
  assert.deepEqual([w.counts.offersDelivered, w.counts.offersPassedOn], [1, 0])
})

test('most offers stay on their replica, but the first of each announce has no preference', (t) => {
  const w = replicaOfCluster(t)
  for (let i = 0; i < 60; i++) w.addRemotePeer(`far${i}`, { from: addressOf(`9.9.${i}.9`) })
  for (let i = 0; i < 30; i++) w.announce(new FakeClient(`7.7.${i}.7`), `local${i}`)
  const sender = new FakeClient()
  for (let i = 0; i < 100; i++) {
    w.nowMs += 5000
    w.announce(sender, 'sender', FIVE_OFFERS)
  }
  const relayed = takeRelayed(w)
  const firstCount = relayed.filter(({ offerId }) => offerId.startsWith('1')).length
  assert.ok(firstCount > 50 && relayed.length < 200, `${firstCount} first offers among ${relayed.length}`)
})
