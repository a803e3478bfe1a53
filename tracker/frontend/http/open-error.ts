// Error for an HTTP or health port that cannot be opened. Where it helps, the message names the flag that
// changes the port.

/** `code` is the errno name, such as EADDRINUSE. */
export class HttpOpenError extends Error {
  override name = 'HttpOpenError'
  readonly code: string

  constructor(code: string, host: string, port: number, flag: 'http-port' | 'health-port' = 'http-port') {
    const where = `${flag === 'http-port' ? 'HTTP' : 'health'} port ${port} of ${host}`
    super(
      code === 'EADDRINUSE'
        ? `${where} is taken by another program; --${flag} moves the tracker to another one`
        : code === 'EACCES'
          ? `${where} is not ours to open (ports under 1024 need a privilege); --${flag} moves the tracker`
          : `${where} cannot be opened: ${code}`,
    )
    this.code = code
  }
}
