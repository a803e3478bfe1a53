// Predicts whether Kubernetes places a pod on a node.

import type { ObjectOfKind } from '../api/clients.ts'

export type Placement = Pick<
  NonNullable<ObjectOfKind<'Pod'>['spec']>,
  'nodeSelector' | 'tolerations' | 'affinity'
>
type Labeled = { readonly metadata?: { readonly labels?: Readonly<Record<string, string>> } }

/** Kubernetes sets these taints while a node is cordoned, unreachable or under pressure. */
const TRANSIENT_TAINT_PATTERN = /^node\.kubernetes\.io\/(unschedulable|not-ready|unreachable|\w+-pressure)$/

export function matchesSelector({ metadata }: Labeled, selector: object = {}): boolean {
  return Object.entries(selector).every(([key, value]) => metadata?.labels?.[key] === value)
}

/**
 * True if a node's labels and taints admit a pod. Transient taints do not count, nor do an affinity's `Gt`,
 * `Lt` and `matchFields`.
 */
export function canRunOn(
  node: ObjectOfKind<'Node'>,
  { nodeSelector, tolerations = [], affinity }: Placement,
): boolean {
  const terms = affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms
  const matchesAffinity = terms?.some(({ matchExpressions = [] }) =>
    matchExpressions.every(({ key, operator, values }) => {
      const value = node.metadata.labels?.[key]
      const isMatch = values?.includes(value!) ?? value !== undefined
      return isMatch === (operator === 'In' || operator === 'Exists')
    }),
  )
  const isTolerated = (node.spec?.taints ?? []).every(
    ({ key, value, effect }) =>
      effect === 'PreferNoSchedule' ||
      TRANSIENT_TAINT_PATTERN.test(key) ||
      tolerations.some(
        (one) =>
          (one.key || key) === key &&
          (one.effect || effect) === effect &&
          (one.operator === 'Exists' || (one.value || undefined) === value),
      ),
  )
  return matchesSelector(node, nodeSelector) && matchesAffinity !== false && isTolerated
}
