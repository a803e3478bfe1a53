// Keeps a stream of large buffers from growing the process, and from causing full garbage collections.

/**
 * Call it for buffers of `bytes` that are soon garbage. V8 does not count them toward its cheap collection
 * of young objects, so this fills that part of its heap with an array instead.
 */
export function noteBufferGarbage(bytes: number): void {
  new Array(bytes >>> 2)
}
