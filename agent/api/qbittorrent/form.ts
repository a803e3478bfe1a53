// Parses the parameters of a qBittorrent Web API request: the query string and a form body, which is
// URL-encoded or multipart (RFC 7578). Unknown fields are ignored, as qBittorrent does.

/** A failed request, with its HTTP status code. */
export class ApiError extends Error {
  readonly status: number
  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

/** What tools such as Flood send for a boolean or number that the user has not set. */
const UNSET_VALUE_PATTERN = /^(undefined|null|none|nan)$/i
const MAX_MULTIPART_PARTS = 2000
const MAX_PART_HEADER_BYTES = 8192

export class Form {
  /** The uploaded files. */
  readonly files: Buffer[] = []
  private readonly fields: URLSearchParams

  /**
   * Throws an `ApiError` if a multipart body is malformed. Fields in the body override those in the query.
   */
  constructor(query: string, contentType = '', body: Buffer = Buffer.alloc(0)) {
    if (/^multipart\/form-data/i.test(contentType)) {
      const fields: [string, string][] = []
      for (const { name, isFile, content } of multipartParts(contentType, body))
        if (isFile || name === 'torrents') this.files.push(content)
        else fields.push([name, String(content)])
      this.fields = new URLSearchParams([...fields, ...new URLSearchParams(query)])
    } else this.fields = new URLSearchParams(`${body}&${query}`)
  }

  text(name: string): string | undefined {
    return this.fields.get(name) ?? undefined
  }

  required(name: string): string {
    const text = this.text(name)
    if (text === undefined) throw new ApiError(400, `the parameter ${name} is missing`)
    return text
  }

  /** Returns undefined if the field is missing or empty. Throws if it is neither true nor false. */
  boolean(name: string): boolean | undefined {
    const text = this.text(name)?.toLowerCase()
    if (!text || UNSET_VALUE_PATTERN.test(text)) return undefined
    if (!/^(true|false|1|0)$/.test(text)) throw new ApiError(400, `${name} must be true or false`)
    return text === 'true' || text === '1'
  }

  /** Returns undefined if the field is missing or empty. Throws if it is not a number. */
  number(name: string): number | undefined {
    const text = this.text(name)?.trim()
    if (!text || UNSET_VALUE_PATTERN.test(text)) return undefined
    if (!Number.isFinite(Number(text))) throw new ApiError(400, `${name} must be a number`)
    return Number(text)
  }

  /** Returns 0 if the field is empty. */
  requiredNumber(name: string): number {
    this.required(name)
    return this.number(name) ?? 0
  }

  /** Returns the trimmed, non-empty items of a list field. A missing field has none. */
  list(name: string, separator: string): string[] {
    return (this.text(name) ?? '').split(separator).flatMap((item) => item.trim() || [])
  }
}

function* multipartParts(contentType: string, body: Buffer) {
  const boundary = /;\s*boundary="?([^";]{1,200})/i.exec(contentType)?.[1]?.trim()
  const delimiter = `\r\n--${boundary}`
  const first = boundary ? body.indexOf(delimiter.slice(2)) : -1
  if (first < 0) throw new ApiError(400, 'the multipart body has no boundary')
  let at = first + Buffer.byteLength(delimiter) - 2
  for (let count = 0; body.toString('latin1', at, at + 2) !== '--'; count++) {
    if (count === MAX_MULTIPART_PARTS)
      throw new ApiError(413, `a request can have at most ${MAX_MULTIPART_PARTS} files and fields`)
    const headerBytes = body.subarray(at, at + MAX_PART_HEADER_BYTES).indexOf('\r\n\r\n')
    const end = headerBytes < 0 ? -1 : body.indexOf(delimiter, at + headerBytes + 2)
    if (end < 0) throw new ApiError(400, 'the multipart body is incomplete')
    const headers = body.toString('utf8', at, at + headerBytes)
    const name = /;\s*name="?([^";\r]*)/i.exec(headers)?.[1] ?? ''
    yield {
      name,
      isFile: /;\s*filename\*?=/i.test(headers),
      content: body.subarray(at + headerBytes + 4, end),
    }
    at = end + Buffer.byteLength(delimiter)
  }
}
