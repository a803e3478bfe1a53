// The entries of the allow list of origins. An entry is an origin as browsers send it (RFC 6454, section
// 6.2), whose host may start with `*.` for all subdomains.

export const ORIGIN_PATTERN = /^[a-z][a-z0-9+.-]*:\/\/((\*\.)?[a-z0-9_.-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?$/

/** True if an origin can match `entry`. Browsers omit the default port of a scheme. */
export function isValidOriginEntry(entry: string): boolean {
  return ORIGIN_PATTERN.test(entry) && !/^(http:.*:80|https:.*:443)$/.test(entry)
}

/** True if `origin`, the value of an `Origin` header, matches a valid entry. */
export function matchesOrigin(entry: string, origin: string): boolean {
  const [scheme, domain] = entry.split('*')
  return domain === undefined ? origin === entry : origin.startsWith(scheme!) && origin.endsWith(domain)
}
