// Entry point of a thread of the pool. It runs one job at a time and exits when it receives null.

import { parentPort } from 'node:worker_threads'
import { runFileJob } from '../../fs/file-tasks.ts'
import { runHashJob } from './job.ts'
import type { Job } from './pool.ts'

parentPort!.on('message', (job: Job | null) => {
  if (job === null) parentPort!.close()
  else parentPort!.postMessage('task' in job ? runFileJob(job) : runHashJob(job))
})
