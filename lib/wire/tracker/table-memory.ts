// The error of a replica whose `--memory` is too small for its cluster's table. It is an interface: the
// operator reads the size from the termination message of a replica that cannot start.

export function memoryTooSmallMessage(memoryMiB: number, requiredMiB: number): string {
  return (
    `--memory ${memoryMiB}MiB is too small for the cluster's table, which cannot shrink: ` +
    `use at least ${requiredMiB}MiB, or restore a backup into a new cluster`
  )
}

/** Returns the size in MiB that a `memoryTooSmallMessage` within `output` asks for, or 0 if there is none. */
export function requiredMemoryMiBIn(output: string): number {
  return Number(/which cannot shrink: use at least (\d+)MiB/.exec(output)?.[1] ?? 0)
}
