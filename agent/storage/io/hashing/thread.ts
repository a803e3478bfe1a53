// Entry point of a thread of the pool. It runs one job at a time and exits when it receives null.

import { parentPort } from 'node:worker_threads'
import { FILE_TASKS } from '../../fs/file-tasks.ts'
import { runHashJob } from './job.ts'
import type { Job } from './pool.ts'

parentPort!.on('message', (job: Job | null) => {
  if (job === null) parentPort!.close()
  else if ('task' in job)
    parentPort!.postMessage(
      job.calls.map((args) => {
        try {
          return Reflect.apply(FILE_TASKS[job.task], null, args)
        } catch (error) {
          return error
        }
      }),
    )
  else parentPort!.postMessage(runHashJob(job))
})
