// The records of a ZIP archive (PKWARE's APPNOTE 6.3.10, section 4.3). The length of each depends only on the
// names and sizes of the files.
//
// An entry's CRC-32 follows its data, so that a download can start before the files are read. Streaming
// readers accept that only for deflated entries, so the data is split into deflate's uncompressed blocks.

export type ZipEntry = {
  /** Its components are separated by `/`. */
  readonly path: string
  readonly size: number
  /** Unix time in milliseconds. */
  readonly modifiedAt: number
  readonly isExecutable: boolean
}

/** An uncompressed block has a header and at most this much data (RFC 1951, section 3.2.4). */
export const BLOCK_DATA_BYTES = 0xffff
export const BLOCK_HEADER_BYTES = 5

/** A field with this value says that a ZIP64 record has the real one. */
const MAX_UINT16 = 0xffff
const MAX_UINT32 = 0xffffffff
const SIGNATURE = {
  localHeader: 0x04034b50,
  dataDescriptor: 0x08074b50,
  centralHeader: 0x02014b50,
  zip64End: 0x06064b50,
  zip64Locator: 0x07064b50,
  end: 0x06054b50,
}
const EXTRA_FIELD = { zip64: 0x0001, timestamp: 0x5455, attributes: 0x6c78 }
const VERSION = { deflate: 20, zip64: 45 }
const MADE_BY_UNIX = 0x0300 | VERSION.zip64
/** The entry has a data descriptor, and its name is in UTF-8. */
const FLAGS = 0x0808
const METHOD_DEFLATE = 8

/** An empty file has one empty block. */
export function deflatedSizeOf({ size }: ZipEntry): number {
  return size + BLOCK_HEADER_BYTES * Math.max(1, Math.ceil(size / BLOCK_DATA_BYTES))
}

export function blockHeader(dataBytes: number, isLast: boolean): number[] {
  return [Number(isLast), ...uint16(dataBytes), ...uint16(MAX_UINT16 - dataBytes)]
}

export function localHeader(entry: ZipEntry): number[] {
  const isZip64 = deflatedSizeOf(entry) > MAX_UINT32
  const unknownSize = uint32(isZip64 ? MAX_UINT32 : 0)
  const name = nameOf(entry)
  const extra = concat(
    isZip64 ? extraField('zip64', uint64(0), uint64(0)) : [],
    timestampField(entry),
    // libarchive reads the mode from here if it cannot seek. The first byte selects the two fields.
    extraField('attributes', [0b101], uint16(MADE_BY_UNIX), attributesOf(entry)),
  )
  return concat(
    uint32(SIGNATURE.localHeader),
    commonFields(entry, isZip64, 0),
    unknownSize,
    unknownSize,
    uint16(name.length),
    uint16(extra.length),
    name,
    extra,
  )
}

export function dataDescriptor(entry: ZipEntry, crc: number): number[] {
  const deflatedSize = deflatedSizeOf(entry)
  const uint = deflatedSize > MAX_UINT32 ? uint64 : uint32
  return concat(uint32(SIGNATURE.dataDescriptor), uint32(crc), uint(deflatedSize), uint(entry.size))
}

/** `offset` is that of the entry's local header. */
export function centralHeader(entry: ZipEntry, crc: number, offset: number): number[] {
  const deflatedSize = deflatedSizeOf(entry)
  const isZip64 = Math.max(deflatedSize, offset) >= MAX_UINT32
  const short = (value: number) => uint32(isZip64 ? MAX_UINT32 : value)
  const name = nameOf(entry)
  const extra = concat(
    isZip64 ? extraField('zip64', uint64(entry.size), uint64(deflatedSize), uint64(offset)) : [],
    timestampField(entry),
  )
  return concat(
    uint32(SIGNATURE.centralHeader),
    uint16(MADE_BY_UNIX),
    commonFields(entry, isZip64, crc),
    short(deflatedSize),
    short(entry.size),
    uint16(name.length),
    uint16(extra.length),
    uint16(0), // length of the comment
    uint16(0), // disk
    uint16(0), // internal attributes
    attributesOf(entry),
    short(offset),
    name,
    extra,
  )
}

/** Returns what follows a central directory of `count` headers, which lies between `from` and `to`. */
export function endRecords(count: number, from: number, to: number): number[] {
  const shortCount = uint16(Math.min(count, MAX_UINT16))
  const end = concat(
    uint32(SIGNATURE.end),
    uint32(0), // disks
    shortCount,
    shortCount,
    uint32(Math.min(to - from, MAX_UINT32)),
    uint32(Math.min(from, MAX_UINT32)),
    uint16(0), // length of the comment
  )
  if (count < MAX_UINT16 && to < MAX_UINT32) return end
  const zip64End = concat(
    uint16(MADE_BY_UNIX),
    uint16(VERSION.zip64),
    ...[0, count, count, to - from, from].map(uint64),
  )
  const locator = concat(uint32(SIGNATURE.zip64Locator), uint32(0), uint64(to), uint32(1))
  return concat(uint32(SIGNATURE.zip64End), uint64(zip64End.length), zip64End, locator, end)
}

function commonFields({ modifiedAt }: ZipEntry, isZip64: boolean, crc: number): number[] {
  const version = isZip64 ? VERSION.zip64 : VERSION.deflate
  return concat(uint16(version), uint16(FLAGS), uint16(METHOD_DEFLATE), dosTimeOf(modifiedAt), uint32(crc))
}

/** On Windows, a backslash or a drive letter would lead out of the directory. */
function nameOf({ path }: ZipEntry): number[] {
  return [...Buffer.from(path.replace(/\\|(?<=^\w):/g, '_'))]
}

/** The upper half is the Unix mode of a regular file. The sender's other permissions are not passed on. */
function attributesOf({ isExecutable }: ZipEntry): number[] {
  return concat(uint16(0), uint16(isExecutable ? 0o100755 : 0o100644))
}

/** Returns the local time and date in the format of MS-DOS, which has only the years 1980 to 2107. */
function dosTimeOf(unixMs: number): number[] {
  const date = new Date(unixMs)
  const year = Math.min(Math.max(date.getFullYear(), 1980), 2107) - 1980
  return concat(
    uint16((date.getHours() << 11) | (date.getMinutes() << 5) | (date.getSeconds() >> 1)),
    uint16((year << 9) | ((date.getMonth() + 1) << 5) | date.getDate()),
  )
}

/** Returns Info-ZIP's extended timestamp, which needs no time zone. The first byte selects the mtime. */
function timestampField({ modifiedAt }: ZipEntry): number[] {
  return extraField('timestamp', [1], uint32(Math.min(Math.max(modifiedAt / 1000, 0), MAX_UINT32)))
}

function extraField(kind: keyof typeof EXTRA_FIELD, ...fields: number[][]): number[] {
  const data = concat(...fields)
  return concat(uint16(EXTRA_FIELD[kind]), uint16(data.length), data)
}

function concat(...fields: number[][]): number[] {
  return ([] as number[]).concat(...fields)
}

// Integers are little-endian.

function uint16(value: number): number[] {
  return [value & 0xff, (value >>> 8) & 0xff]
}

function uint32(value: number): number[] {
  return [value & 0xff, (value >>> 8) & 0xff, (value >>> 16) & 0xff, value >>> 24]
}

function uint64(value: number): number[] {
  return concat(uint32(value), uint32(value / 2 ** 32))
}
