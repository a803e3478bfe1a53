// Opens the cluster's web UI in Chromium from the external host. It fills in a labeled field, clicks Connect,
// and prints the text that matches a pattern. Certificate errors are ignored here, and https-users.ts
// verifies certificates.

import { openBrowser } from '../../services/browser.ts'

const [url, label, secret, wanted] = process.argv.slice(2) as [string, string, string, string]
const browser = await openBrowser()
try {
  const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage()
  await page.goto(url)
  await page.getByLabel(label).fill(secret)
  await page.getByRole('button', { name: 'Connect' }).click()
  const found = page.getByText(new RegExp(wanted))
  await found.waitFor()
  process.stdout.write((await found.textContent()) ?? '')
} finally {
  await browser.close()
}
