// Sends files of this device to the agent, in parts that fit a control message.

import type { Result } from '@skep/wire/agent/control.ts'
import { commandProgress, send } from './outbox.ts'

const PART_BYTES = 1024 * 1024

/**
 * Uploads files into a new folder named `title`. Resolves to the path of that folder, or of the only file.
 */
export async function uploadFiles(files: readonly File[], title: string): Promise<string> {
  const totalBytes = files.reduce((sum, { size }) => sum + size, 0)
  let folder: string | undefined
  let [path, sentBytes] = ['', 0]
  for (const file of files) {
    const { name } = file
    const fields = { title: title || undefined, modifiedAt: Math.max(0, file.lastModified) }
    for (let at = 0; at === 0 || at < file.size; at += PART_BYTES) {
      const part = file.slice(at, at + PART_BYTES)
      const data = await readAsBase64(part)
      const request = { command: 'upload', folder, totalBytes, name, append: at > 0, data } as const
      const reply: Result<'upload'> = await send({ ...request, ...fields })
      folder = reply.folder
      path = reply.path
      commandProgress.value = (sentBytes += part.size) / totalBytes
    }
  }
  return path
}

export async function readAsBase64(blob: Blob): Promise<string> {
  const bytes = new Uint8Array(await blob.arrayBuffer())
  let text = ''
  for (let at = 0; at < bytes.length; at += 8192)
    text += String.fromCharCode(...bytes.subarray(at, at + 8192))
  return btoa(text)
}
