// Entry point of a thread of the pool. It runs one batch of jobs at a time and exits when it receives null.

import { parentPort } from 'node:worker_threads'
import { type Job, runJobs } from './job.ts'

parentPort!.on('message', (jobs: Job[] | null) => {
  if (jobs === null) parentPort!.close()
  else parentPort!.postMessage(runJobs(jobs))
})
