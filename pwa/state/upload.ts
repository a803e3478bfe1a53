// Sends files of this device to the agent, in parts that fit a control message.

import { commandProgress, send } from './outbox.ts'

const PART_BYTES = 1024 * 1024

/** Uploads files into a new folder. Resolves to the path of that folder, or of the only file. */
export async function uploadFiles(files: readonly File[]): Promise<string> {
  const totalBytes = files.reduce((sum, { size }) => sum + size, 0)
  let folder: string | undefined
  let [name, sentBytes] = ['', 0]
  for (const [i, file] of files.entries()) {
    // A phone can give the same name to all of its pictures.
    name = files.findIndex(({ name }) => name === file.name) < i ? `${i + 1} ${file.name}` : file.name
    name = name.replace(/^\.|[/\\:]/g, '_')
    for (let at = 0; at === 0 || at < file.size; at += PART_BYTES) {
      const part = file.slice(at, at + PART_BYTES)
      const data = await readAsBase64(part)
      const reply = await send({ command: 'upload', folder, totalBytes, name, append: at > 0, data })
      folder = reply.folder
      commandProgress.value = (sentBytes += part.size) / totalBytes
    }
  }
  return files.length > 1 ? folder! : `${folder}/${name}`
}

export async function readAsBase64(blob: Blob): Promise<string> {
  const bytes = new Uint8Array(await blob.arrayBuffer())
  let text = ''
  for (let at = 0; at < bytes.length; at += 8192)
    text += String.fromCharCode(...bytes.subarray(at, at + 8192))
  return btoa(text)
}
