// Generates manifests/ for installing with `kubectl apply -k` instead of Helm. The base is the chart rendered
// for the namespace skep-system, without hooks and Helm labels. The samples are three example clusters. To
// customize the installation, use the chart or a Kustomize overlay.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import type { Manifest } from './yaml.ts'
import { parseYamlDocuments, toYamlDocuments } from './yaml.ts'

const execFileAsync = promisify(execFile)
const NAMESPACE = 'skep-system'
/** Placeholder image registry, which users replace with their own. */
const PLACEHOLDER_REGISTRY = 'registry.example'
const MAX_OUTPUT_BYTES = 1 << 24
/** Labels that only apply to a Helm release. */
const HELM_LABELS = ['helm.sh/chart', 'app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']

/** Returns the output of `helm template`. Rejects with Helm's error message. */
export async function renderChart(
  helm: string,
  chart: string,
  args: readonly string[] = [],
  release = 'skep',
): Promise<string> {
  const { stdout } = await execFileAsync(
    helm,
    ['template', release, chart, '--kube-version', '1.35.0', ...args],
    {
      maxBuffer: MAX_OUTPUT_BYTES,
    },
  )
  return stdout
}

export async function renderManifests(helm: string, chart: string): Promise<Map<string, string>> {
  const text = await renderChart(helm, chart, [
    '--namespace',
    NAMESPACE,
    '--no-hooks',
    '--set',
    `cluster.create=false,image.repository=${PLACEHOLDER_REGISTRY}/skep`,
  ])
  const objects = parseYamlDocuments(text).map(stripHelmMetadata)
  const files = new Map([
    ['manifests/base/operator.yaml', toYamlDocuments(objects)],
    [
      'manifests/base/namespace.yaml',
      toYamlDocuments([
        {
          apiVersion: 'v1',
          kind: 'Namespace',
          metadata: {
            name: NAMESPACE,
            labels: {
              'app.kubernetes.io/part-of': 'skep',
              'pod-security.kubernetes.io/enforce': 'restricted',
            },
          },
        },
      ]),
    ],
    ['manifests/base/kustomization.yaml', kustomization(['namespace.yaml', '../crd', 'operator.yaml'])],
    [
      'manifests/crd/kustomization.yaml',
      kustomization(['trackerclusters.yaml', 'torrentpolicies.yaml', 'trackerbackups.yaml', 'torrents.yaml']),
    ],
  ])
  for (const [name, spec] of Object.entries(SAMPLE_RESOURCES)) {
    files.set(`manifests/samples/${name}/kustomization.yaml`, kustomization(['cluster.yaml']))
    files.set(
      `manifests/samples/${name}/cluster.yaml`,
      toYamlDocuments([
        { apiVersion: 'skep.dev/v1alpha1', kind: 'TrackerCluster', metadata: { name: 'tracker' }, spec },
      ]),
    )
  }
  return files
}

const SAMPLE_RESOURCES: Readonly<Record<string, object>> = {
  // For evaluation: survives a restart, but not the loss of its node.
  one: { replicas: 1, memory: '128Mi', storage: { size: '1Gi' } },
  // Tolerates the loss of one node. Each replica runs on a different node.
  three: {
    replicas: 3,
    tolerateFailures: 1,
    topologySpread: { nodes: 'Required' },
    rollout: { surge: true },
  },
  // Five voters tolerate the loss of two nodes. Additional replicas are learners that also serve clients.
  autoscaled: {
    replicas: 5,
    maxVoters: 5,
    tolerateFailures: 2,
    memory: '2Gi',
    storage: { size: '10Gi' },
    autoscaling: { min: 5, max: 12 },
    resources: { requests: { cpu: '1' } },
  },
}

function kustomization(resources: readonly string[]): string {
  return toYamlDocuments([
    { apiVersion: 'kustomize.config.k8s.io/v1beta1', kind: 'Kustomization', resources },
  ])
}

function stripHelmMetadata(object: Manifest): Manifest {
  const strip = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(strip)
    if (typeof value !== 'object' || value === null) return value
    return Object.fromEntries(
      Object.entries(value)
        .filter(([key]) => !HELM_LABELS.includes(key))
        .map(([key, inner]) => [key, strip(inner)]),
    )
  }
  return strip(object) as Manifest
}
