// Arranges a torrent's files as a tree, in which each folder sums up the files below it.

import type { FilePriority, FileRow } from '@skep/wire/agent/control.ts'

export type FileNode = {
  readonly name: string
  /** The path in the torrent. That of a folder ends with `/`, and that of the root is empty. */
  readonly path: string
  /** The root has depth -1. */
  readonly depth: number
  /** The file itself, or all files below the folder. */
  readonly files: FileRow[]
  /** The entries by path, or null for a file. */
  readonly children: Map<string, FileNode> | null
}

export function buildFileTree(files: readonly FileRow[]): FileNode {
  const root: FileNode = { name: '', path: '', depth: -1, files: [...files], children: new Map() }
  for (const file of files) {
    const names = file.path.split('/')
    let parent = root
    for (const [depth, name] of names.entries()) {
      const isFolder = depth < names.length - 1
      const path = `${parent.path}${name}${isFolder ? '/' : ''}`
      // A torrent can have two files with the same path.
      const key = isFolder ? path : String(file.file)
      const node: FileNode = parent.children!.get(key) ?? {
        name,
        path,
        depth,
        files: [],
        children: isFolder ? new Map() : null,
      }
      parent.children!.set(key, node)
      node.files.push(file)
      parent = node
    }
  }
  return root
}

const nameCollator = new Intl.Collator(undefined, { numeric: true })

/** Returns the rows to show below `folder`: folders before files, each sorted by name. */
export function visibleNodes(folder: FileNode, isExpanded: (folder: FileNode) => boolean): FileNode[] {
  return [...folder.children!.values()]
    .sort(
      (a, b) =>
        Number(a.children === null) - Number(b.children === null) || nameCollator.compare(a.name, b.name),
    )
    .flatMap((node) =>
      node.children !== null && isExpanded(node) ? [node, ...visibleNodes(node, isExpanded)] : [node],
    )
}

/** Sums up the selected files, or all files if none is selected. */
export function summarizeFiles(files: readonly FileRow[]) {
  const selected = files.filter(({ priority }) => priority !== 'skip')
  const counted = selected.length > 0 ? selected : files
  let [sizeBytes, completeBytes] = [0, 0]
  for (const file of counted) {
    sizeBytes += file.sizeBytes
    completeBytes += file.sizeBytes * file.progress
  }
  const { priority } = counted[0]!
  return {
    selectedCount: selected.length,
    sizeBytes,
    progress: sizeBytes === 0 ? 1 : completeBytes / sizeBytes,
    priority: counted.every((file) => file.priority === priority) ? priority : ('mixed' as const),
  }
}

/**
 * Returns the priorities that a choice for `files` changes. `select` keeps the priority of files that are
 * already selected. A priority leaves skipped files skipped, unless all of them are.
 */
export function priorityChanges(
  files: readonly FileRow[],
  choice: FilePriority | 'select',
): { file: number; priority: FilePriority }[] {
  const skipped = files.filter(({ priority }) => priority === 'skip')
  if (choice === 'select') return skipped.map(({ file }) => ({ file, priority: 'normal' }))
  return files
    .filter(({ priority }) => priority !== choice && (priority !== 'skip' || skipped.length === files.length))
    .map(({ file }) => ({ file, priority: choice }))
}
