// The types of a declared record's fields (record.ts). A number that does not fit its field wraps around.

import type { EditableView, Field, Fields, ReadonlyWords, RecordType, View } from './record.ts'

export const int32: Field<number> = {
  bitCount: 32,
  alignmentBits: 32,
  accessors: (word) => ({
    get() {
      return this.memory.words[this.offset + word]!
    },
    set(value) {
      this.memory.words[this.offset + word] = value
    },
  }),
}

export const uint32: Field<number> = {
  ...int32,
  accessors: (word, shift) => ({
    ...int32.accessors(word, shift),
    get() {
      return this.memory.words[this.offset + word]! >>> 0
    },
  }),
}

/** A whole number below 2^53 in two words, the low one first. Unlike a float64, it needs no alignment. */
export const uint53: Field<number> = {
  ...int32,
  bitCount: 64,
  accessors: (word) => ({
    get() {
      const [{ words }, at] = [this.memory, this.offset + word]
      return (words[at]! >>> 0) + words[at + 1]! * 2 ** 32
    },
    set(value) {
      this.memory.words.set([value, Math.floor(value / 2 ** 32)], this.offset + word)
    },
  }),
}

export const float64: Field<number> = {
  bitCount: 64,
  alignmentBits: 64,
  accessors: (word) => ({
    get() {
      return this.memory.floats[(this.offset + word) >> 1]!
    },
    set(value) {
      this.memory.floats[(this.offset + word) >> 1] = value
    },
  }),
}

/** An unsigned number of 1 to 31 bits. Those of 8 and 16 bits are aligned. */
export function bits(bitCount: number): Field<number> {
  const mask = 2 ** bitCount - 1
  return {
    bitCount,
    alignmentBits: bitCount === 8 || bitCount === 16 ? bitCount : 1,
    accessors: (word, shift) => ({
      get() {
        return (this.memory.words[this.offset + word]! >>> shift) & mask
      },
      set(value) {
        writeBits(this.memory.words, this.offset + word, shift, mask, value)
      },
    }),
  }
}

export const flag: Field<boolean> = {
  bitCount: 1,
  alignmentBits: 1,
  accessors: (word, shift) => ({
    get() {
      return ((this.memory.words[this.offset + word]! >>> shift) & 1) === 1
    },
    set(value) {
      writeBits(this.memory.words, this.offset + word, shift, 1, value ? 1 : 0)
    },
  }),
}

/** One of `values`, stored as its position in 8 bits. An unknown value or position counts as the first. */
export function oneOf<const T extends readonly string[]>(values: T): Field<T[number]> {
  return {
    ...bits(8),
    accessors: (word, shift) => ({
      get() {
        return values[(this.memory.words[this.offset + word]! >>> shift) & 0xff] ?? values[0]!
      },
      set(value) {
        writeBits(this.memory.words, this.offset + word, shift, 0xff, Math.max(0, values.indexOf(value)))
      },
    }),
  }
}

/** Writes the word once, so that another thread reads the old or the new value of each of its fields. */
function writeBits(words: Int32Array, at: number, shift: number, mask: number, value: number): void {
  words[at] = (words[at]! & ~(mask << shift)) | ((value & mask) << shift)
}

/**
 * Raw words, such as an info_hash. Reading allocates an array that shares the record's memory. Writing copies
 * the words, and pads a shorter array with zeros.
 */
export function words(count: number): Field<ReadonlyWords> {
  return wordArray(count)
}

/** Like `words`, but an editable view can also write single words. */
export function wordArray(count: number): Field<Int32Array, ReadonlyWords> {
  return {
    ...int32,
    bitCount: 32 * count,
    accessors: (word) => ({
      get() {
        return this.memory.words.subarray(this.offset + word, this.offset + word + count)
      },
      set(value) {
        const [to, at] = [this.memory.words, this.offset + word]
        for (let i = 0; i < count; i++) to[at + i] = i < value.length ? value[i]! : 0
      },
    }),
  }
}

/** `count` records in a row. Reading allocates their views. */
export function arrayOf<F extends Fields>(
  type: RecordType<F>,
  count: number,
): Field<EditableView<F>[], readonly View<F>[]> {
  return {
    bitCount: type.bitCount * count,
    alignmentBits: type.alignmentBits,
    accessors: (word) => ({
      get() {
        return Array.from({ length: count }, (_, i) =>
          type.at(this.memory, this.offset + word + i * type.wordCount),
        )
      },
      set() {
        throw new TypeError('an array of records cannot be replaced: write the fields of its items')
      },
    }),
  }
}

/**
 * A field in the place of the earlier field `name`, from its word `word` on. A record uses one of the two.
 */
export function overlay<T, ReadonlyT>(
  name: string,
  field: Field<T, ReadonlyT>,
  word = 0,
): Field<T, ReadonlyT> {
  return { ...field, overlays: { name, word } }
}

/**
 * An optional record, which a table stores in other memory pages than the remaining fields. It therefore
 * takes no memory until it is set. A record can have one such field.
 */
export function apart<F extends Fields>(type: RecordType<F>): Field<View<F> | null> {
  return {
    bitCount: 0,
    alignmentBits: 1,
    apartType: type as unknown as RecordType,
    accessors: () => ({
      get() {
        return this.memory.apart!.get(this.offset) as View<F> | null
      },
      set(value) {
        this.memory.apart!.set(this.offset, value)
      },
    }),
  }
}
