// Where the web UI is served. Behind a proxy, several agents and trackers can share one origin, so the names
// of the browser's stores include the path.

/** The path prefix without its final slash, such as `/alice`. It is empty at the root. */
export const BASE_PATH = location.pathname.replace(/\/[^/]*$/, '')
export const BASE_URL = location.origin + BASE_PATH
