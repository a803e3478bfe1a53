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
/** The length of the ZIP64 end record after its length field. */
const ZIP64_END_BYTES = 44
/** The end records with ZIP64 are the longest. */
const MAX_BYTES_BESIDE_NAME = 98

/** An empty file has one empty block. */
export function deflatedSizeOf({ size }: ZipEntry): number {
  return size + BLOCK_HEADER_BYTES * Math.max(1, Math.ceil(size / BLOCK_DATA_BYTES))
}

export function blockHeader(dataBytes: number, isLast: boolean): Uint8Array {
  return new RecordWriter()
    .uint8(Number(isLast))
    .uint16(dataBytes)
    .uint16(MAX_UINT16 - dataBytes)
    .finish()
}

export function localHeader(entry: ZipEntry): Uint8Array {
  const isZip64 = deflatedSizeOf(entry) > MAX_UINT32
  const unknownSize = isZip64 ? MAX_UINT32 : 0
  const name = nameOf(entry)
  const record = new RecordWriter(name).uint32(SIGNATURE.localHeader)
  writeCommonFields(record, entry, isZip64, 0)
  record.uint32(unknownSize).uint32(unknownSize).uint16(Buffer.byteLength(name))
  const extraLength = record.reserveLength()
  record.text(name)
  record.measure(extraLength, () => {
    if (isZip64) writeExtraField(record, 'zip64', () => record.uint64(0).uint64(0))
    writeTimestampField(record, entry)
    // libarchive reads the mode from here if it cannot seek. The first byte selects the two fields.
    writeExtraField(record, 'attributes', () =>
      record.uint8(0b101).uint16(MADE_BY_UNIX).uint32(attributesOf(entry)),
    )
  })
  return record.finish()
}

export function dataDescriptor(entry: ZipEntry, crc: number): Uint8Array {
  const deflatedSize = deflatedSizeOf(entry)
  const record = new RecordWriter().uint32(SIGNATURE.dataDescriptor).uint32(crc)
  if (deflatedSize > MAX_UINT32) record.uint64(deflatedSize).uint64(entry.size)
  else record.uint32(deflatedSize).uint32(entry.size)
  return record.finish()
}

/** `offset` is that of the entry's local header. */
export function centralHeader(entry: ZipEntry, crc: number, offset: number): Uint8Array {
  const deflatedSize = deflatedSizeOf(entry)
  const isZip64 = Math.max(deflatedSize, offset) >= MAX_UINT32
  const short = (value: number) => (isZip64 ? MAX_UINT32 : value)
  const name = nameOf(entry)
  const record = new RecordWriter(name).uint32(SIGNATURE.centralHeader).uint16(MADE_BY_UNIX)
  writeCommonFields(record, entry, isZip64, crc)
  record.uint32(short(deflatedSize)).uint32(short(entry.size)).uint16(Buffer.byteLength(name))
  const extraLength = record.reserveLength()
  record
    .uint16(0) // length of the comment
    .uint16(0) // disk
    .uint16(0) // internal attributes
    .uint32(attributesOf(entry))
    .uint32(short(offset))
    .text(name)
  record.measure(extraLength, () => {
    if (isZip64)
      writeExtraField(record, 'zip64', () => record.uint64(entry.size).uint64(deflatedSize).uint64(offset))
    writeTimestampField(record, entry)
  })
  return record.finish()
}

/** Returns what follows a central directory of `count` headers, which lies between `from` and `to`. */
export function endRecords(count: number, from: number, to: number): Uint8Array {
  const record = new RecordWriter()
  if (count >= MAX_UINT16 || to >= MAX_UINT32) {
    record.uint32(SIGNATURE.zip64End).uint64(ZIP64_END_BYTES).uint16(MADE_BY_UNIX).uint16(VERSION.zip64)
    for (const value of [0, count, count, to - from, from]) record.uint64(value)
    record.uint32(SIGNATURE.zip64Locator).uint32(0).uint64(to).uint32(1)
  }
  const shortCount = Math.min(count, MAX_UINT16)
  return record
    .uint32(SIGNATURE.end)
    .uint32(0) // disks
    .uint16(shortCount)
    .uint16(shortCount)
    .uint32(Math.min(to - from, MAX_UINT32))
    .uint32(Math.min(from, MAX_UINT32))
    .uint16(0) // length of the comment
    .finish()
}

/** The local time and date have the format of MS-DOS, which has only the years 1980 to 2107. */
function writeCommonFields(record: RecordWriter, { modifiedAt }: ZipEntry, isZip64: boolean, crc: number) {
  const date = new Date(modifiedAt)
  const year = Math.min(Math.max(date.getFullYear(), 1980), 2107) - 1980
  record
    .uint16(isZip64 ? VERSION.zip64 : VERSION.deflate)
    .uint16(FLAGS)
    .uint16(METHOD_DEFLATE)
    .uint16((date.getHours() << 11) | (date.getMinutes() << 5) | (date.getSeconds() >> 1))
    .uint16((year << 9) | ((date.getMonth() + 1) << 5) | date.getDate())
    .uint32(crc)
}

/** On Windows, a backslash or a drive letter would lead out of the directory. */
function nameOf({ path }: ZipEntry): string {
  return path.replace(/\\|(?<=^\w):/g, '_')
}

/** The upper half is the Unix mode of a regular file. The sender's other permissions are not passed on. */
function attributesOf({ isExecutable }: ZipEntry): number {
  return (isExecutable ? 0o100755 : 0o100644) << 16
}

/** Writes Info-ZIP's extended timestamp, which needs no time zone. The first byte selects the mtime. */
function writeTimestampField(record: RecordWriter, { modifiedAt }: ZipEntry): void {
  const seconds = Math.min(Math.max(modifiedAt / 1000, 0), MAX_UINT32)
  writeExtraField(record, 'timestamp', () => record.uint8(1).uint32(seconds))
}

function writeExtraField(record: RecordWriter, kind: keyof typeof EXTRA_FIELD, writeData: () => void): void {
  record.measure(record.uint16(EXTRA_FIELD[kind]).reserveLength(), writeData)
}

/** Appends the fields of one record. Integers are little-endian. */
class RecordWriter {
  private readonly bytes: Buffer
  private length = 0

  /** `name` is the only text in the record. */
  constructor(name = '') {
    this.bytes = Buffer.allocUnsafe(MAX_BYTES_BESIDE_NAME + Buffer.byteLength(name))
  }

  uint8(value: number): this {
    this.bytes[this.length++] = value
    return this
  }

  uint16(value: number): this {
    return this.uint8(value).uint8(value >>> 8)
  }

  uint32(value: number): this {
    return this.uint16(value).uint16(value >>> 16)
  }

  uint64(value: number): this {
    return this.uint32(value).uint32(value / 2 ** 32)
  }

  text(text: string): void {
    this.length += this.bytes.write(text, this.length)
  }

  /** Appends a 16-bit field for `measure`, and returns its offset. */
  reserveLength(): number {
    return this.uint16(0).length - 2
  }

  /** Calls `write`, and stores the number of bytes that it appends in the field at offset `at`. */
  measure(at: number, write: () => void): void {
    const start = this.length
    write()
    this.bytes.writeUInt16LE(this.length - start, at)
  }

  finish(): Uint8Array {
    return this.bytes.subarray(0, this.length)
  }
}
