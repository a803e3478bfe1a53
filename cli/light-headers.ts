// Lets a command that calls a tracker's API do without the `Headers` of Node.js. That class loads all of
// `fetch`, with HTTP/2 and TLS, which takes longer than the start of Node.js itself.

let LightHeaders: typeof Headers | undefined

export async function useLightHeaders(): Promise<void> {
  LightHeaders = (await import('headers-polyfill')).Headers as unknown as typeof Headers
}

/**
 * In a bundle, Connect calls this instead of the constructor (tools/quick-start/builtins.ts).
 * @public
 */
export function createHeaders(init?: ConstructorParameters<typeof Headers>[0]): Headers {
  return new (LightHeaders ?? Headers)(init)
}
