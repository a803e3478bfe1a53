// Commands for the chart's Helm hooks, which run as Jobs with their own RBAC permissions. One updates the
// CRDs before an upgrade. The other deletes a cluster on uninstall, while the operator is still there to
// finalize it. CRDs are never deleted, because that would delete all clusters.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { printErrorLines } from '@skep/cli/errors.ts'
import { FAILURE, OK, USAGE } from '@skep/cli/exit-codes.ts'
import { ApiError, HTTP_NOT_FOUND } from '../api/clients.ts'
import { API_GROUP, type TrackerCluster } from '../api/types.ts'
import { createKubeClient, type KubeClient } from '../kube/client.ts'
import { apiPathOf } from '../kube/kinds.ts'

/** How long to wait for an applied CRD to get the Established condition. */
const CRD_ESTABLISHED_TIMEOUT_MS = 30_000
const CLUSTER_DELETION_TIMEOUT_MS = 240_000
const POLL_INTERVAL_MS = 500

/** The hooks' API client, output and timer. Tests replace them. */
export type HelmHookDependencies = {
  readonly kubeClient: Pick<KubeClient, 'request'>
  readonly printLine: (line: string) => void
  readonly sleep: (ms: number) => Promise<void>
}

const defaultDependencies = (): HelmHookDependencies => ({
  kubeClient: createKubeClient(),
  printLine: (line) => void process.stdout.write(`${line}\n`),
  sleep: (ms) => sleep(ms),
})

export async function applyCrdsCommand(args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: { folder: { type: 'string' } } })
  if (values.folder === undefined) {
    printErrorLines('operator crds requires --folder')
    return USAGE
  }
  const { folder } = values
  const files = readdirSync(folder).filter((name) => name.endsWith('.json'))
  return await applyCrds(
    files.map((name) => JSON.parse(readFileSync(join(folder, name), 'utf8')) as CrdManifest),
    defaultDependencies(),
  )
}

export type CrdManifest = {
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly status?: { readonly conditions?: readonly { readonly type: string; readonly status: string }[] }
}

/** Applies each CRD with server-side apply and waits until it is established. Returns an exit code. */
export async function applyCrds(
  definitions: readonly CrdManifest[],
  { kubeClient, printLine, sleep }: HelmHookDependencies,
): Promise<number> {
  for (const definition of definitions) {
    const { name } = definition.metadata
    if (definition.kind !== 'CustomResourceDefinition' || !name.endsWith(`.${API_GROUP}`)) {
      printLine(`${name} is not a CustomResourceDefinition of ${API_GROUP}: no changes were made`)
      return FAILURE
    }
  }
  for (const definition of definitions) {
    const { name } = definition.metadata
    const path = `/apis/apiextensions.k8s.io/v1/customresourcedefinitions/${name}`
    await kubeClient.request({
      method: 'PATCH',
      // Apply the CRD as the field manager "helm". With any other field manager, a later Helm release that
      // installs these CRDs would fail with a conflict.
      path: `${path}?fieldManager=helm&force=true`,
      contentType: 'application/apply-patch+yaml',
      body: definition,
    })
    if (
      !(await pollUntil(CRD_ESTABLISHED_TIMEOUT_MS, sleep, async () =>
        isCrdEstablished(await kubeClient.request({ method: 'GET', path })),
      ))
    ) {
      printLine(`${name}: applied, but not established after ${CRD_ESTABLISHED_TIMEOUT_MS / 1000} s`)
      return FAILURE
    }
    printLine(`${name}: up to date`)
  }
  return OK
}

const isCrdEstablished = (definition: unknown): boolean =>
  (definition as CrdManifest).status?.conditions?.some(
    (c) => c.type === 'Established' && c.status === 'True',
  ) === true

export async function deleteClusterCommand(args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: { namespace: { type: 'string' }, name: { type: 'string' } } })
  if (values.namespace === undefined || values.name === undefined) {
    printErrorLines('operator delete-cluster requires --namespace and --name')
    return USAGE
  }
  return await deleteCluster(values.namespace, values.name, defaultDependencies())
}

/**
 * Deletes a TrackerCluster and waits until it is gone, printing the operator's progress. Returns an exit
 * code.
 */
export async function deleteCluster(
  namespace: string,
  name: string,
  hook: HelmHookDependencies,
): Promise<number> {
  const { kubeClient, printLine, sleep } = hook
  const path = apiPathOf('TrackerCluster', namespace, name)
  const read = (method: 'GET' | 'DELETE'): Promise<TrackerCluster | null> =>
    kubeClient.request({ method, path }).then(
      (response) => response as TrackerCluster,
      (error) => {
        if (error instanceof ApiError && error.code === HTTP_NOT_FOUND) return null
        throw error
      },
    )
  if ((await read('DELETE')) === null) {
    printLine(`${namespace}/${name} not found`)
    return OK
  }
  let lastPrinted = ''
  const gone = await pollUntil(CLUSTER_DELETION_TIMEOUT_MS, sleep, async () => {
    const left = await read('GET')
    const doing = left?.status?.lastStep?.message ?? 'waiting for the operator'
    if (left !== null && doing !== lastPrinted) printLine((lastPrinted = doing))
    return left === null
  })
  if (gone) {
    printLine(`${namespace}/${name} deleted`)
    return OK
  }
  printLine(
    `${namespace}/${name} still exists after ${CLUSTER_DELETION_TIMEOUT_MS / 1000} s. Check that the operator is running. ` +
      `To delete it without the operator: kubectl -n ${namespace} patch tc ${name} --type=merge -p '{"metadata":{"finalizers":null}}'`,
  )
  return FAILURE
}

async function pollUntil(
  ms: number,
  wait: (ms: number) => Promise<void>,
  check: () => Promise<boolean>,
): Promise<boolean> {
  for (let waited = 0; ; waited += POLL_INTERVAL_MS) {
    if (await check()) return true
    if (waited >= ms) return false
    await wait(POLL_INTERVAL_MS)
  }
}
