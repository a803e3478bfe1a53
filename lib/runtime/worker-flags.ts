// The Node.js flags of Skep's worker threads.

/**
 * By default a thread inherits the flags of its process. Those of a program that imports Skep can break it,
 * as `--input-type` does, or load that program's modules into it, as `--import` does.
 */
export const WORKER_FLAGS = { execArgv: [] }
