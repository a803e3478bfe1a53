// Checks that the k6-operator TestRun manifest is consistent with the chart's k6 Job.

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { parse } from 'yaml'
import { CHART_DIR, ROOT } from './generate.ts'

type Container = { name: string; image: string; args: string[]; restartPolicy?: string }

test('the TestRun uses current images, an existing script and the same bridge sidecar as the Job in the chart', () => {
  const run = parse(readFileSync(join(ROOT, 'manifests/k6/testrun.yaml'), 'utf8'))
  const { script, runner } = run.spec
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
  const [scripts, bridge] = runner.initContainers as [Container, Container]
  for (const { image } of [scripts, bridge]) assert.match(image, new RegExp(`:${version}$`))
  assert.equal(bridge.restartPolicy, 'Always')
  const target = runner.env.find(({ name }: { name: string }) => name === 'TARGET')
  assert.equal(new URL(target.value).hostname, 'skep-udp', "the Service is in the TestRun's own namespace")
  assert.ok(existsSync(join(ROOT, script.localFile.replace(/^\/k6/, 'load/k6/scripts'))), script.localFile)
  const { image } = parse(readFileSync(join(CHART_DIR, 'values.yaml'), 'utf8')).tests.k6
  assert.equal(runner.image, image)
  const job = readFileSync(join(CHART_DIR, 'templates/tests/k6.yaml'), 'utf8')
  for (const { args } of [scripts, bridge])
    assert.ok(job.includes(`args: [${args.join(', ')}]`), args.join(' '))
})
