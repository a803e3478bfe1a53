// Entry point of a hashing thread. It runs one job at a time and exits when it receives null.

import { parentPort } from 'node:worker_threads'
import { type HashJob, runHashJob } from './job.ts'

parentPort!.on('message', (job: HashJob | null) => {
  if (job === null) {
    parentPort!.close()
    return
  }
  const hashes = runHashJob(job)
  parentPort!.postMessage(hashes, [hashes.buffer as ArrayBuffer])
})
