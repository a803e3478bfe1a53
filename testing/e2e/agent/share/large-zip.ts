// Downloads a ZIP of over 4 GiB from a short link, and reads it with Info-ZIP and Python. The input and the
// ZIP are sparse files.

import assert from 'node:assert/strict'
import { appendFileSync, mkdirSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram, spawnProgram } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { print } from '@skep/testing/harness/suite.ts'

const PYTHON_UNZIP =
  'import shutil, sys, zipfile; shutil.copyfileobj(zipfile.ZipFile("all.zip").open(sys.argv[1]), sys.stdout.buffer)'

export async function checkLargeZip(cwd: string): Promise<void> {
  const shell = async (command: string): Promise<void> => {
    const options = { cwd, timeoutMs: 600_000 }
    const { code, out, err } = await runProgram(['bash', '-o', 'pipefail', '-c', command], options)
    assert.equal(code, 0, `${command}: ${out}${err}`)
    if (out !== '') print(out)
  }
  mkdirSync(join(cwd, 'large'))
  const names = ['large/a.bin', 'large/último.txt']
  for (const name of names) writeFileSync(join(cwd, name), name)
  truncateSync(join(cwd, names[0]!), 5 * 2 ** 30)
  appendFileSync(join(cwd, names[0]!), 'end')
  const share = spawnProgram(skepCommand(['share', 'large', '--once', '--json']), { cwd })
  const { url } = JSON.parse(await share.nextLine())
  await shell(`curl -fsS --noproxy '*' ${url}/zip | cp --sparse=always /dev/stdin all.zip`)
  assert.equal((await share.ended).code, 0)
  await shell('unzip -l all.zip')
  await shell(`unzip -p all.zip | cmp - <(cat ${names.join(' ')})`)
  for (const name of names) await shell(`python3 -c '${PYTHON_UNZIP}' ${name} | cmp - ${name}`)
}
