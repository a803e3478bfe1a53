// A standalone implementation of `Headers` (Fetch Standard, section 5.1), without guards.

const NAME_PATTERN = /^[\w!#$%&'*+.^`|~-]+$/
const SURROUNDING_WHITESPACE = /^[\t\n\r ]+|(?<![\t\n\r ])[\t\n\r ]+$/g
const FORBIDDEN_IN_VALUE = /[\0\n\r\u0100-\uffff]/

type HeadersInit = Iterable<readonly string[]> | Readonly<Record<string, string>>

/** A list of HTTP header fields. Its methods throw a `TypeError` for an invalid name or value. */
export class StandaloneHeaders {
  readonly #valuesByName = new Map<string, string[]>()

  constructor(init: HeadersInit = []) {
    for (const [name, value] of Symbol.iterator in init ? init : Object.entries(init))
      this.append(name!, value!)
  }

  append(name: string, value: string): void {
    const [key, text] = [normalizeName(name), normalizeValue(value)]
    const values = this.#valuesByName.get(key)
    if (values === undefined) this.#valuesByName.set(key, [text])
    else values.push(text)
  }

  set(name: string, value: string): void {
    this.#valuesByName.set(normalizeName(name), [normalizeValue(value)])
  }

  delete(name: string): void {
    this.#valuesByName.delete(normalizeName(name))
  }

  has(name: string): boolean {
    return this.#valuesByName.has(normalizeName(name))
  }

  get(name: string): string | null {
    const key = normalizeName(name)
    return this.#valuesByName.get(key)?.join(key === 'cookie' ? '; ' : ', ') ?? null
  }

  getSetCookie(): string[] {
    return [...(this.#valuesByName.get('set-cookie') ?? [])]
  }

  /** Yields the fields sorted by name. The values of a name are combined, except for `set-cookie`. */
  *entries(): Generator<[name: string, value: string]> {
    for (const name of [...this.#valuesByName.keys()].sort()) {
      const value = this.get(name)
      if (name === 'set-cookie') for (const cookie of this.getSetCookie()) yield [name, cookie]
      else if (value !== null) yield [name, value]
    }
  }

  keys(): Iterable<string> {
    return this.entries().map(([name]) => name)
  }

  values(): Iterable<string> {
    return this.entries().map(([, value]) => value)
  }

  forEach(visit: (value: string, name: string, headers: this) => void): void {
    for (const [name, value] of this) visit(value, name, this)
  }

  [Symbol.iterator](): Generator<[name: string, value: string]> {
    return this.entries()
  }
}

function normalizeName(name: string): string {
  if (!NAME_PATTERN.test(name)) throw new TypeError(`${JSON.stringify(name)} is an invalid header name`)
  return name.toLowerCase()
}

function normalizeValue(value: string): string {
  const text = String(value).replace(SURROUNDING_WHITESPACE, '')
  // The message omits the value, which may be a token.
  if (FORBIDDEN_IN_VALUE.test(text)) throw new TypeError('a header value contains an invalid character')
  return text
}
