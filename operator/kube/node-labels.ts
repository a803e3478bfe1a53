// Lists the labels of all nodes, for the node selectors of Torrents. It requests only metadata, and reuses
// the result for a few seconds. Nodes are not watched, because their status changes all the time.

import { HTTP_FORBIDDEN, type KubeObject } from '../api/clients.ts'
import { nullOnStatus } from './api.ts'
import type { KubeClient } from './client.ts'
import type { Clock } from './clock.ts'
import { apiPathOf } from './kinds.ts'

const CACHE_TTL_MS = 4000

export type LabelsByNode = ReadonlyMap<string, Readonly<Record<string, string>>>

/** Returns a function that resolves to the labels, or to null if the operator may not list nodes. */
export function createNodeLabelLister(
  kube: Pick<KubeClient, 'request'>,
  clock: Pick<Clock, 'nowMs'>,
): () => Promise<LabelsByNode | null> {
  let cached: { readonly labels: LabelsByNode | null; readonly atMs: number } | null = null
  const list = async (): Promise<LabelsByNode> => {
    const { items } = (await kube.request({
      method: 'GET',
      path: apiPathOf('Node', null),
      accept: 'application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1',
    })) as { readonly items: readonly KubeObject[] | null }
    return new Map(items?.map(({ metadata }) => [metadata.name, metadata.labels ?? {}]))
  }
  return async () => {
    if (cached === null || clock.nowMs() - cached.atMs > CACHE_TTL_MS)
      cached = { labels: await nullOnStatus(HTTP_FORBIDDEN, list()), atMs: clock.nowMs() }
    return cached.labels
  }
}
