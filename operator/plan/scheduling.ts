// Predicts whether Kubernetes places a pod on a node.

import type { ObjectOfKind } from '../api/clients.ts'

export type Placement = Pick<
  NonNullable<ObjectOfKind<'Pod'>['spec']>,
  'nodeSelector' | 'tolerations' | 'affinity'
>
type Requirement = { readonly operator: string; readonly values?: readonly string[] }
type Labeled = { readonly metadata?: { readonly labels?: Readonly<Record<string, string>> } }

/** Kubernetes sets these taints while a node is cordoned, unreachable or under pressure. */
const TRANSIENT_TAINT_PATTERN = /^node\.kubernetes\.io\/(unschedulable|not-ready|unreachable|\w+-pressure)$/

export function matchesSelector({ metadata }: Labeled, selector: object = {}): boolean {
  return Object.entries(selector).every(([key, value]) => metadata?.labels?.[key] === value)
}

/** True if a node's name, labels and taints admit a pod. Transient taints do not count. */
export function canRunOn(
  node: ObjectOfKind<'Node'>,
  { nodeSelector, tolerations = [], affinity }: Placement,
): boolean {
  const terms = affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms
  const { name, labels } = node.metadata
  const matchesAffinity = terms?.some(
    ({ matchExpressions = [], matchFields = [] }) =>
      matchExpressions.every((one) => satisfies(labels?.[one.key], one)) &&
      matchFields.every((one) => satisfies(name, one)),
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

function satisfies(value: string | undefined, { operator, values }: Requirement): boolean {
  const difference = Number(value) - Number(values)
  if (operator === 'Gt') return difference > 0
  if (operator === 'Lt') return difference < 0
  return (values?.includes(value!) ?? value !== undefined) === (operator === 'In' || operator === 'Exists')
}
