// Child process for lmdb.test.ts. Opens each log directory in its arguments and prints one result line for
// it. If it crashes, the parent continues with the next directory.

import { writeSync } from 'node:fs'
import { lmdbDisk } from './lmdb.ts'
import { describeLog, OPTIONS } from './log.case.ts'
import { openLog } from './store.ts'

for (const dir of process.argv.slice(2)) {
  const line = await openLog(lmdbDisk(dir), OPTIONS).then(
    async (log) => {
      const text = JSON.stringify(describeLog(log))
      await log.close()
      return `same ${text}`
    },
    (error: Error) => `refused ${error.name}`,
  )
  writeSync(1, `${line}\n`)
}
