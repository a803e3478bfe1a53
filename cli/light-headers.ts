// Replaces `Headers` in the process of a command that calls a tracker's API. The one of Node.js loads all of
// `fetch`, with HTTP/2 and TLS, which takes longer than the start of Node.js itself.

import { Headers } from 'headers-polyfill'

globalThis.Headers = Headers as unknown as typeof globalThis.Headers
