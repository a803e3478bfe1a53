// Tests how the table of `skep ctl passkeys import` is read.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { textOf } from '@skep/runtime/files/user-file.ts'
import { FILE_STYLE, fileOf } from '@skep/testing/file-styles.ts'
import * as fc from 'fast-check'
import { ignoredColumnsOf } from './passkey-columns.ts'
import { readPasskeyCsv } from './passkey-csv.ts'

const KEY = '5ec4e70123456789abcdef0123456789'

function parsePasskeyCsv(text: string) {
  const rows = []
  return { ...readPasskeyCsv(text, (row) => rows.push(row)), rows }
}

test('reads back a table that was written in any style', () => {
  const user = fc.record({
    name: fc.constantFrom('1042', 'ada', 'Smith, "Ada"', 'a;b', 'Zoë', 'key', '#1', 'passkeys'),
    passkey: fc.stringMatching(/^[0-9a-f]{31}$/).map((digits) => `7${digits}`),
    maxPeers: fc.nat(1000),
    canDownload: fc.boolean(),
    note: fc.constantFrom('', '0', 'one, two; three', 'two\nlines', KEY),
  })
  const style = fc.record({
    order: fc.shuffledSubarray([0, 1, 2, 3, 4], { minLength: 5 }),
    titles: fc.constantFrom(
      ['name', 'passkey', 'max_peers', 'can_download', 'id'],
      ['ID', 'Passkeys', 'Max Peers', 'Can Download', 'Note'],
      ['Username', 'torrent_pass', 'MAX-PEERS', 'can_leech', 'pass'],
    ),
    delimiter: fc.constantFrom(',', ';', '\t'),
    quotesAll: fc.boolean(),
    padding: fc.constantFrom('', ' '),
    preamble: fc.subarray([['Users and passkeys'], [], ['Exported', '2026-01-09'], ['# From the old site']]),
    emptyRow: fc.constantFrom([], [[]], [['', '', '']]),
    booleans: fc.constantFrom(['0', '1'], ['FALSE', 'TRUE'], ['f', 't'], ['0.0', '1.0']),
  })
  const property = fc.property(fc.array(user), style, FILE_STYLE, (users, s, fileStyle) => {
    const quote = (cell: string) =>
      s.quotesAll || /[,;"\n]|^#1/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell
    const arrange = (cells: readonly unknown[]) => s.order.map((i) => String(cells[i]))
    const table: (readonly string[])[] = [
      ...s.preamble,
      arrange(s.titles),
      ...users.flatMap((u) => [
        ...s.emptyRow,
        arrange([u.name, u.passkey, u.maxPeers, s.booleans[Number(u.canDownload)], u.note]),
      ]),
    ]
    const lines = table.map((cells) => cells.map(quote).join(s.padding + s.delimiter + s.padding))
    const { rows, badRows, columns } = parsePasskeyCsv(textOf(fileOf(lines, fileStyle)))
    assert.deepEqual(badRows, [])
    assert.deepEqual(
      rows.map(({ line, ...row }) => row),
      users.map(({ note, ...row }) => row),
    )
    assert.deepEqual(ignoredColumnsOf(columns!), [s.titles[4]])
  })
  fc.assert(property, { seed: 1, numRuns: 300 })
})

test('finds the user in tables with and without a header', () => {
  for (const [text, line] of [
    [`17,${KEY}`, 1],
    [`17;${KEY};;;`, 1],
    [`# passkey\tname\n${KEY}\t17`, 2],
    [`# Users, from the old site\n\n17,${KEY}`, 3],
    [`Mitglied,passkey\n17,${KEY}`, 2],
    [`Users, passkeys\nid,passkey\n17,${KEY}\nid,passkey`, 3],
    [`sep=;\r\nnote;id;passkey;slots\r\n# A note\r\n\r\n;17;${KEY};3`, 5],
  ] as const) {
    const { rows, badRows } = parsePasskeyCsv(text)
    assert.deepEqual([rows, badRows], [[{ line, name: '17', passkey: KEY }], []], text)
  }
})

test('takes words for a passkey if the next row is numbered in the same way', () => {
  assert.equal(parsePasskeyCsv('user0,test-passkey-0\nuser1,test-passkey-1').rows.length, 2)
})

test('names the line and the cause if a table is ambiguous, but never a passkey', () => {
  for (const [text, line, cause] of [
    [`member,tracker_secret\n17,${KEY}`, 1, /could be a header or a user/],
    [`# passkeys\nid,tracker_secret\n17,${KEY}`, 2, /could be a header or a user/],
    [`Benutzer;Schluessel\n17;${KEY}`, 1, /could be a header or a user/],
    [`Column1,Column02\n17,${KEY}`, 1, /could be a header or a user/],
    [`Exported,2026-01-09\n17,${KEY}`, 1, /could be a header or a user/],
    ['id,passkey_v2\n17,5ec4e70123', 1, /could be a header or a user/],
    ['nr,t_passkey\n17,5ec4e70123', 1, /could be a header or a user/],
    [`Export,Q1_2027x\n17,${KEY}`, 1, /could be a header or a user/],
    [`token,e_mail_x\n${KEY},first_user`, 1, /could be a header or a user/],
    [`${KEY},user2026x7`, 1, /either column could be the passkey/],
    ['5ec4e70123456789,10000017', 1, /either column could be the passkey/],
    ['5ec4e70123,xX_dark_lord_Xx', 1, /either column could be the passkey/],
    [`name,passkey\n17,${KEY}\n${KEY},second_user`, 3, /seem to be swapped/],
    [`name,passkey\n----,--------\n17,${KEY}`, 2, /is a placeholder/],
    ['name,passkey\n17,undefined', 2, /is a placeholder/],
    [`id,username,passkey\n17,ada,${KEY}`, 1, /both id and username could be the name/],
    [`name,passkey,Passkey\n17,${KEY},${KEY}`, 1, /both passkey and Passkey/],
    [`email,passkey,class\na@example.org,${KEY},1`, 1, /no column has the title name/],
    [`17,${KEY}\nid,passkeys`, 2, /another header/],
    [`id,passkey\n#17,${KEY}`, 2, /could be a comment or a user/],
    [`id,passkey,note\n17,${KEY},"a\r\nb"\n18,${KEY},a,b`, 4, /has 4 cells, but the header has 3/],
    [`id,passkey\n"17,${KEY}\n18,${KEY}`, 2, /quotation mark/],
    [`id,passkey\nZo\ufffd,${KEY}`, 2, /save the file as CSV in UTF-8/],
  ] as const) {
    const { badRows } = parsePasskeyCsv(text)
    assert.equal(badRows[0]?.line, line, text)
    assert.match(badRows[0]!.problem, cause)
    assert.doesNotMatch(JSON.stringify(badRows), /5ec4e7/)
  }
})
