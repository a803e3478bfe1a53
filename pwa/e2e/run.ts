// Runs the web UI's end-to-end scenarios in Chromium against real agents.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { SCENARIOS } from './scenarios.ts'
import { World } from './world.ts'

/** Timeouts for one scenario and for stopping its processes. */
const SCENARIO_MS = 180_000
const END_MS = 30_000

const HELP = `usage: npm run e2e -- pwa [options]
  --only TEXT   only scenarios whose name contains it
  --keep        keeps the folder with data and logs

Exit codes: 0 all passed, 1 something failed, 64 usage.`

const { only, keep, help } = parseArgs({
  options: {
    only: { type: 'string', default: '' },
    keep: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
}).values

if (help) console.log(HELP)
else {
  const folder = mkdtempSync(join(tmpdir(), 'skep-pwa-'))
  const chosen = SCENARIOS.filter(({ name }) => name.includes(only))
  let failed = 0
  const began = performance.now()
  for (const { name, play } of chosen) {
    const world = new World(join(folder, String(chosen.findIndex((each) => each.name === name))))
    const from = performance.now()
    try {
      const seen = await Promise.race([play(world), tooLong(SCENARIO_MS)])
      const complaints = world.complaints()
      if (complaints.length > 0) throw new Error(`the page complained: ${complaints.join('; ')}`)
      console.log(`ok      ${seconds(from)}  ${name}: ${seen}`)
    } catch (error) {
      failed++
      console.log(`FAILED  ${seconds(from)}  ${name}: ${(error as Error).message}`)
      for (const complaint of world.complaints()) console.log(`        the page said: ${complaint}`)
    } finally {
      await Promise.race([world.end(), tooLong(END_MS)]).catch((error: Error) => {
        failed++
        console.log(`FAILED  the end of "${name}": ${error.message}`)
      })
    }
  }
  console.log(`e2e:pwa: ${chosen.length - failed} passed, ${failed} failed in ${seconds(began).trim()}`)
  if (keep) console.log(folder)
  else rmSync(folder, { recursive: true, force: true })
  process.exit(failed === 0 ? 0 : 1)
}

/** Rejects after the given timeout. */
async function tooLong(milliseconds: number): Promise<never> {
  await sleep(milliseconds, undefined, { ref: false })
  throw new Error(`it was not done after ${milliseconds / 1000} s`)
}

function seconds(from: number): string {
  return `${((performance.now() - from) / 1000).toFixed(1).padStart(5)} s`
}
