// Writes a resource's status only if it changed, to avoid needless API requests and watch events.

import type { KubeObject, KubernetesApi } from '../api/clients.ts'

/** Writes the status if it changed. Returns the updated object, or null if nothing was written. */
export const writeStatusIfChanged = async (
  { api }: { readonly api: Pick<KubernetesApi, 'putStatus'> },
  object: KubeObject,
  status: object,
): Promise<KubeObject | null> =>
  canonicalJson(object.status ?? {}) === canonicalJson(status) ? null : await api.putStatus(object, status)

/** Serializes to JSON with sorted keys, because the API server does not preserve key order. */
const canonicalJson = (value: unknown): string =>
  JSON.stringify(value, (_, v: unknown) =>
    typeof v === 'object' && v !== null && !Array.isArray(v)
      ? Object.fromEntries(Object.entries(v).sort(([a], [b]) => (a < b ? -1 : 1)))
      : v,
  )
