// Declared records. A declaration lists the fields of a record of fixed size. It gives their offsets, and
// views that read and write them by name in an array of 32-bit words:
//
//   const POINT = defineRecord({ x: int32, y: float64, isVisible: flag })
//   POINT.create().y = 1.5
//
// Fields are stored in the order of their declaration, and each is aligned to its size. Small fields share a
// word, from its lowest bit on. table/record-array.ts keeps records in the swarm table.
//
// A `View` can only be read. A function that writes takes an `EditableView` or `Values`, which no `View` is.
// The compiler cannot see a write through `Object.assign`, `Reflect.set`, `toBytes` or a parameter whose type
// repeats the fields by hand.

const WORD_BITS = 32
const NO_FLOATS = new Float64Array(0)

/** An `Int32Array` that can only be read. A function that does not write its words should take this type. */
export interface ReadonlyWords
  extends Omit<Int32Array, number | 'copyWithin' | 'fill' | 'reverse' | 'set' | 'sort' | 'subarray'> {
  readonly [index: number]: number
  subarray(begin?: number, end?: number): ReadonlyWords
}

/** The arrays through which views access their records. */
export type RecordMemory = {
  readonly words: Int32Array
  /** The same bytes as `words`. */
  readonly floats: Float64Array
  /** Holds the `apart` field of the records, which it finds by their offsets. */
  readonly apart: ApartStorage | null
}

type ReadonlyMemory = { readonly words: ReadonlyWords }

export type ApartStorage = {
  get(offset: number): RecordView | null
  set(offset: number, value: RecordView | null): void
}

/** What every view has besides its fields. `offset` and `wordCount` are in words. */
export type RecordView<Memory = ReadonlyMemory> = {
  readonly memory: Memory
  readonly offset: number
  readonly wordCount: number
}

/** An editable view of any record. */
export type EditableRecord = RecordView<RecordMemory>

/** A field whose value is a `T` in an editable view, and a `ReadonlyT` in other views. */
export type Field<T, ReadonlyT = T> = {
  readonly bitCount: number
  readonly alignmentBits: number
  /** Set by `overlay`. */
  readonly overlays?: { readonly name: string; readonly word: number }
  /** Set by `apart`. */
  readonly apartType?: RecordType
  /** Returns the accessors for the field that starts at bit `shift` of the record's word `word`. */
  accessors(
    word: number,
    shift: number,
  ): { get(this: EditableRecord): T; set(this: EditableRecord, value: ReadonlyT): void }
}

// biome-ignore lint/suspicious/noExplicitAny: a field both returns and accepts its values
export type Fields = Readonly<Record<string, Field<any>>>

/** TypeScript ignores `readonly` when a value is passed on, but not this mark. It exists only in types. */
declare const IS_READONLY: unique symbol

/** The values of a record's fields, for writing. An editable view and a plain object have this type. */
export type Values<F extends Fields> = {
  -readonly [Name in keyof F]: F[Name] extends Field<infer T, infer _> ? T : never
} & { readonly [IS_READONLY]?: false }
type ReadonlyValues<F extends Fields> = {
  readonly [Name in keyof F]: F[Name] extends Field<infer _, infer T> ? T : never
} & { readonly [IS_READONLY]?: boolean }
export type EditableView<F extends Fields> = EditableRecord & Values<F> & ReadonlyValues<F>
export type View<F extends Fields> = RecordView & ReadonlyValues<F>
export type ViewOf<R extends { fields: Fields }> = View<R['fields']>
export type EditableViewOf<R extends { fields: Fields }> = EditableView<R['fields']>

/** A view that can move to another word offset, so that a hot path needs only one view for many records. */
export type Cursor<F extends Fields> = EditableView<F> & { moveTo(offset: number): EditableView<F> }
export type CursorOf<R extends { fields: Fields }> = Cursor<R['fields']>

/** A declared record. It is also a field, so that another record can contain it. */
export type RecordType<F extends Fields = Fields> = Field<Values<F>, ReadonlyValues<F>> & {
  readonly fields: F
  readonly wordCount: number
  /** The word at which each field starts, for `Atomics` and for code that must not create views. */
  readonly offsets: { readonly [Name in keyof F]: number }
  /** The lowest bit of each field in its word, as a mask. */
  readonly masks: { readonly [Name in keyof F]: number }
  /**
   * Returns a view of the record at a word offset. It must be even if the record has a float64. The view is
   * editable if the memory is.
   */
  at(memory: RecordMemory, offset: number): EditableView<F>
  at(memory: ReadonlyMemory, offset: number): View<F>
  /** Like `at`, for a record in a plain array. */
  over(words: Int32Array, offset?: number): Cursor<F>
  /** Returns a record in its own memory, with all fields zero. */
  create(): EditableView<F>
  /** Returns copies of the whole records that `words` consists of. */
  decodeAll(words: Int32Array): EditableView<F>[]
}

export function defineRecord<F extends Fields>(fields: F): RecordType<F> {
  class RecordOfType {
    declare readonly memory: RecordMemory
    declare offset: number
    constructor(memory: RecordMemory, offset: number) {
      this.memory = memory
      this.offset = offset
    }
    moveTo(offset: number): this {
      this.offset = offset
      return this
    }
  }
  const offsets: Record<string, number> = {}
  const masks: Record<string, number> = {}
  let endBit = 0
  for (const [name, field] of Object.entries(fields)) {
    const { overlays, bitCount } = field
    if (['memory', 'offset', 'wordCount', 'moveTo'].includes(name))
      throw new Error(`a field cannot be named ${name}`)
    const bit = overlays ? (offsets[overlays.name]! + overlays.word) * WORD_BITS : startBitOf(field, endBit)
    offsets[name] = Math.floor(bit / WORD_BITS)
    masks[name] = 1 << (bit % WORD_BITS)
    Object.defineProperty(RecordOfType.prototype, name, field.accessors(offsets[name], bit % WORD_BITS))
    endBit = Math.max(endBit, bit + bitCount)
  }
  const alignmentBits = Math.max(WORD_BITS, ...Object.values(fields).map((field) => field.alignmentBits))
  const wordCount = roundUp(endBit, alignmentBits) / WORD_BITS
  Object.defineProperty(RecordOfType.prototype, 'wordCount', { value: wordCount })
  const at = (memory: RecordMemory, offset: number) =>
    new RecordOfType(memory, offset) as unknown as Cursor<F>
  return {
    fields,
    wordCount,
    // V8 folds the properties of this copy into constants. The original may have become a dictionary.
    offsets: Object.fromEntries(Object.entries(offsets)) as RecordType<F>['offsets'],
    masks: masks as RecordType<F>['masks'],
    at: at as RecordType<F>['at'],
    over: (words, offset = 0) =>
      at(alignmentBits > WORD_BITS ? memoryOf(words) : { words, floats: NO_FLOATS, apart: null }, offset),
    create: () => at(memoryOf(new Int32Array(wordCount)), 0),
    decodeAll(words) {
      const memory = memoryOf(new Int32Array(words))
      return Array.from({ length: Math.floor(words.length / wordCount) }, (_, i) => at(memory, i * wordCount))
    },
    bitCount: wordCount * WORD_BITS,
    alignmentBits,
    accessors: (word) => ({
      get() {
        return at(this.memory, this.offset + word)
      },
      set(values) {
        const nested: Record<string, unknown> = at(this.memory, this.offset + word)
        for (const name in fields) nested[name] = values[name]
      },
    }),
  }
}

/** Returns the first bit from `endBit` on at which a field is aligned. A small field stays in one word. */
function startBitOf({ bitCount, alignmentBits }: Fields[string], endBit: number): number {
  const bit = roundUp(endBit, alignmentBits)
  return (bit % WORD_BITS) + bitCount > WORD_BITS ? roundUp(bit, WORD_BITS) : bit
}

function roundUp(value: number, unit: number): number {
  return Math.ceil(value / unit) * unit
}

/** Returns the memory for views of `words`, whose byte offset must be a multiple of 8. */
export function memoryOf(words: Int32Array, apart: ApartStorage | null = null): RecordMemory {
  return { words, floats: new Float64Array(words.buffer, words.byteOffset, words.length >>> 1), apart }
}

/** Returns the words of a record, without copying them. */
export function wordsOf<V extends RecordView>({ memory, offset, wordCount }: V): V['memory']['words'] {
  return memory.words.subarray(offset, offset + wordCount)
}

/** Returns the words that follow a record in its array, without copying them. */
export function wordsAfter<V extends RecordView>({ memory, offset, wordCount }: V): V['memory']['words'] {
  return memory.words.subarray(offset + wordCount)
}

/** Returns a copy of `bytes` as words. */
export function toWords(bytes: Uint8Array): Int32Array {
  return new Int32Array(new Uint8Array(bytes).buffer, 0, bytes.length >>> 2)
}

/** Returns a view of `words` as bytes. */
export function toBytes({ buffer, byteOffset, byteLength }: ArrayBufferView): Uint8Array {
  return new Uint8Array(buffer, byteOffset, byteLength)
}

/** Copies a record to one with the same layout. It copies all fields, except one that is stored apart. */
export function copyRecord(from: RecordView, to: EditableRecord): void {
  copyWords(from.memory.words, from.offset, to.memory.words, to.offset, to.wordCount)
}

/** Sets all words of a record to zero. */
export function clearRecord({ memory: { words }, offset, wordCount }: EditableRecord): void {
  for (let at = offset; at < offset + wordCount; at++) words[at] = 0
}

/** Copies words without allocating. */
export function copyWords(
  from: ReadonlyWords,
  fromAt: number,
  to: Int32Array,
  toAt: number,
  count: number,
): void {
  for (let i = 0; i < count; i++) to[toAt + i] = from[fromAt + i]!
}

export function areWordsEqual(
  a: ReadonlyWords,
  aAt: number,
  b: ReadonlyWords,
  bAt: number,
  count: number,
): boolean {
  for (let i = 0; i < count; i++) if (a[aAt + i] !== b[bAt + i]) return false
  return true
}

/** True if two records of one type have the same words. */
export function isEqual<T extends RecordView>(a: T, b: T): boolean {
  return areWordsEqual(a.memory.words, a.offset, b.memory.words, b.offset, a.wordCount)
}

/** True if all words of a record are zero, from its word `first` on. */
export function isZero({ memory: { words }, offset, wordCount }: RecordView, first = 0): boolean {
  for (let at = offset + first; at < offset + wordCount; at++) if (words[at] !== 0) return false
  return true
}
