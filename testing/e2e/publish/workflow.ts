// Runs the `run` steps of a job in .github/workflows. The rehearsal provides what the actions would.

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { print } from '@skep/testing/harness/suite.ts'
import { parse } from 'yaml'
import { ROOT } from '../../../tools/release/version.ts'
import { sh } from '../compose/docker.ts'

type Variables = Readonly<Record<string, string>>
type Workflow = {
  on: { push?: { tags: string[] } }
  env?: Variables
  jobs: Record<string, { env?: Variables; steps: { uses?: string; run?: string; env?: Variables }[] }>
}

export type Runner = {
  /** The environment of every step. */
  readonly env: NodeJS.ProcessEnv
  /** Values for the variables that the workflows set. A step gets only those that its workflow gives it. */
  readonly values: Variables
  /** The folder that the steps see as `dist`. */
  readonly dist: string
}

/** Runs a job in a fresh checkout, and returns the output of its last step. Rejects if a step fails. */
export async function runJob(file: string, name: string, { env, values, dist }: Runner): Promise<string> {
  const workflow: Workflow = parse(readFileSync(join(ROOT, '.github/workflows', file), 'utf8'))
  const job = workflow.jobs[name]!
  assert.ok(
    job.steps.some(({ uses }) => uses?.startsWith('actions/setup-node@')),
    `the job ${name} would use the runner's old Node.js and npm; add actions/setup-node`,
  )
  // The filters use `+` and `[]` as a regular expression does.
  const isPushed = (filter: string) =>
    RegExp(`^refs/tags/${filter.replaceAll('.', '\\.')}$`).test(env.GITHUB_REF!)
  assert.ok(workflow.on.push?.tags.some(isPushed) ?? true, `${env.GITHUB_REF} would not start ${file}`)
  await using checkout = await mountCheckout(dist)
  let hasPackages = false
  let output = ''
  for (const step of job.steps) {
    if (step.run?.startsWith('npm ci')) hasPackages = true
    else if (step.run !== undefined) {
      const variables = Object.keys({ ...workflow.env, ...job.env, ...step.env }).map((variable) => {
        assert.ok(variable in values, `the rehearsal has no value for ${variable}`)
        return [variable, values[variable]]
      })
      const script = `${hasPackages ? '' : 'mount -t tmpfs empty node_modules'}
        ${step.run}`
      print(`$ ${step.run}`)
      output = await sh('unshare --mount bash -ec "$SCRIPT" 2>&1', {
        cwd: checkout.path,
        env: { ...env, ...Object.fromEntries(variables), SCRIPT: script },
      })
    }
  }
  return output
}

/** Mounts this tree with `dist` in it. Changes to its other files are kept in memory until it is disposed. */
async function mountCheckout(dist: string) {
  const folder = mkdtempSync(join(dirname(dist), 'job-'))
  await sh(`mount -t tmpfs changes '${folder}'; cd '${folder}'; mkdir upper work checkout
    mount -t overlay checkout -o 'lowerdir=${ROOT},upperdir=upper,workdir=work' checkout
    mkdir -p checkout/dist; mount --bind '${dist}' checkout/dist`)
  return {
    path: join(folder, 'checkout'),
    [Symbol.asyncDispose]: async () => void (await sh(`umount --lazy '${folder}'`)),
  }
}
