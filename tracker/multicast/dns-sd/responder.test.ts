// Data-driven tests of the mDNS responder. Each case lists the received and sent messages, with their times,
// in a compact text format.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runCases } from '@skep/testing/datadriven.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type DnsMessage, type DnsRecord, decodeDns, encodeDns, type Question } from '@skep/wire/net/dns.ts'
import type { Advertisement } from './records.ts'
import { type OutgoingMdnsMessage, Responder } from './responder.ts'

const replicaAdvertisement = (name: string, port = 8168): Advertisement => ({
  serviceInstanceName: name,
  host: name.toLowerCase(),
  addresses: ['10.0.0.1', 'fd00::1'],
  services: [{ type: '_skep._tcp', port, txtStrings: ['id=1'] }],
})

const formatRecordData = (record: DnsRecord): string => {
  if (record.type === 'PTR') return record.target
  if (record.type === 'SRV') return `${record.port} ${record.target}`
  if (record.type === 'TXT') return record.strings.join(' ')
  if (record.type === 'NSEC') return `only ${record.types.join(' ')}`
  return record.type === 'OTHER' ? '' : record.address
}
const formatRecordLine = (record: DnsRecord): string => {
  const ttl = record.ttlSeconds === 0 ? 'goodbye' : `${record.ttlSeconds}s`
  return `${record.name} ${record.type} ${formatRecordData(record)} (${ttl}${record.flush ? ', cache-flush' : ''})`
}

/** Formats an outgoing message, after checking that its wire encoding can be decoded. */
function formatOutput({ message, to }: OutgoingMdnsMessage): string[] {
  const sent = decodeDns(encodeDns(message))
  assert.ok(sent !== null)
  const lines = (prefix: string, records: readonly DnsRecord[]): string[] =>
    records.map((record) => `  ${prefix}${formatRecordLine(record)}`)
  const query = message.questions.map(({ name, type }) => `  ${name} ${type}?`)
  return [
    `${to === null ? 'multicast' : `to ${to.address}:${to.port}`}${message.id === 0 ? '' : ` #${message.id}`}`,
    ...query,
    ...lines('', message.answers),
    ...lines('authority ', message.authorities),
    ...lines('additional ', message.additionals),
  ]
}

/**
 * Parses a message. Lines are `NAME TYPE?` (a question; append `!` for a unicast response), `NAME TYPE DATA`
 * (an answer) or `authority NAME TYPE DATA` (a probe's authority record).
 */
function parseMessageText(text: string): DnsMessage {
  const questions: Question[] = []
  const answers: DnsRecord[] = []
  const authorities: DnsRecord[] = []
  let dnsResponseWith = false
  for (const line of text.split('\n').filter((item) => item !== '')) {
    const probe = line.startsWith('authority ')
    const [name, type, ...data] = line.replace('authority ', '').replace('known ', '').split(' ')
    const query = /^(\w+)\?(!?)$/.exec(type!)
    if (query !== null) questions.push({ name: name!, type: query[1]!, unicast: query[2] === '!' })
    else {
      const head = { name: name!, ttlSeconds: 4500, flush: false }
      const record: DnsRecord =
        type === 'SRV'
          ? { ...head, type, port: Number(data[0]), target: data[1]! }
          : type === 'PTR'
            ? { ...head, type, target: data.join(' ') }
            : { ...head, type: 'A', address: data[0]! }
      if (probe) authorities.push(record)
      else answers.push(record)
      dnsResponseWith ||= !probe && !line.startsWith('known ')
    }
  }
  return {
    id: 7,
    response: dnsResponseWith,
    truncated: false,
    questions,
    answers,
    authorities,
    additionals: [],
  }
}

test('the mDNS responder probes for, announces, defends and releases its names, and answers queries', async () => {
  let responder = new Responder(() => 0.5)
  let now = 0
  const run = (until: number): string[] => {
    const lines: string[] = []
    for (; responder.nextSendDueAtMs <= until; ) {
      now = Math.max(now, responder.nextSendDueAtMs)
      for (const output of responder.takeDueMessages(now))
        lines.push(`${now} ms ${formatOutput(output).join('\n')}`)
    }
    now = until
    return lines
  }
  await runCases(new URL('testdata/responder.txt', import.meta.url), ({ command, args, options, input }) => {
    const more = Number(options.get('run-ms') ?? 0)
    if (command === 'new') {
      responder = new Responder(() => 0.5)
      now = 0
    }
    const output =
      command === 'withdraw'
        ? responder.advertise(null, now)
        : command === 'receive'
          ? responder.receive(
              {
                message: parseMessageText(input),
                address: '10.0.0.9',
                port: Number(options.get('from') ?? 5353),
              },
              now,
            )
          : args[0] === undefined
            ? []
            : responder.advertise(replicaAdvertisement(args[0], Number(options.get('port') ?? 8168)), now)
    return [...output.map((item) => `${now} ms ${formatOutput(item).join('\n')}`), ...run(now + more)].join(
      '\n',
    )
  })
})

test('output stays bounded under a flood of queries and conflicts, and the responder recovers', () => {
  const random = new Random(7)
  const responder = new Responder(() => random.nextFraction())
  responder.advertise(replicaAdvertisement('R1'), 0)
  let now = 0
  let output = 0
  const texts = [
    '_skep._tcp.local PTR?',
    'r1.local ANY?!',
    'r1.local A 10.0.0.66',
    'R1._skep._tcp.local SRV 1 x.local',
    'authority r1.local A 255.0.0.1',
  ]
  for (let i = 0; i < 20_000; i++, now += 1) {
    const port = random.chance(0.2) ? 4000 : 5353
    output += responder.receive(
      { message: parseMessageText(random.pick(texts)), address: '10.0.0.9', port },
      now,
    ).length
    if (responder.nextSendDueAtMs <= now) output += responder.takeDueMessages(now).length
  }
  // Over twenty seconds: at most fifty unicast responses per second, plus some multicast ones.
  assert.ok(output < 20 * 60, `${output} messages`)
  for (; responder.nextSendDueAtMs < Number.POSITIVE_INFINITY; now = Math.max(now, responder.nextSendDueAtMs))
    responder.takeDueMessages(now)
  const query = { message: parseMessageText('_skep._tcp.local PTR?'), address: '10.0.0.9', port: 4000 }
  assert.equal(responder.receive(query, now + 2000).length, 1)
})
