// Checks uploads of large .torrent files, which several tests repeat over different connections.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, type Page } from '@playwright/test'
import { encode } from '@skep/wire/bittorrent/bencode.ts'

/**
 * Uploads a file above the size limit and expects an error that names the file. Then uploads a 4 MB .torrent
 * file and expects it to be added.
 */
export async function uploadLargeTorrent(page: Page, folder: string): Promise<void> {
  const count = 200_000
  const info = {
    name: 'large.iso',
    length: count * 2 ** 14,
    'piece length': 2 ** 14,
    pieces: new Uint8Array(count * 20),
  }
  const upload = async (name: string, bytes: Uint8Array): Promise<void> => {
    writeFileSync(join(folder, name), bytes)
    await page.locator('form.add input[type=file]').setInputFiles(join(folder, name))
    await page.getByRole('button', { name: 'Download', exact: true }).click()
  }
  await page.getByRole('link', { name: 'Add' }).click()
  await upload('film.mkv', new Uint8Array(32 * 2 ** 20 + 1))
  await expect(
    page.getByRole('alert').getByText('film.mkv: A .torrent file can be at most 32 MiB'),
  ).toBeVisible()
  await upload('large.torrent', encode({ info }))
  await expect(page.getByRole('heading', { name: 'large.iso' })).toBeVisible()
}
