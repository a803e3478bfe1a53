// Maps failed administrative changes, such as to settings or credentials, to Connect error codes.

import { Code, ConnectError } from '@connectrpc/connect'
import { MIN_CLUSTER_VERSION_FOR_SITE_RULES } from '../../swarm/table/cluster-version.ts'
import type { AdminChangeFailure } from './table-editor.ts'

/** Returns the failure of a change that replicas of an older release would not apply. */
export function upgradeNeededFailure(change: string): AdminChangeFailure {
  return {
    kind: 'invalid',
    reason: `${change} needs cluster version ${MIN_CLUSTER_VERSION_FOR_SITE_RULES}: upgrade all replicas, and wait until skep ctl status shows it`,
  }
}

/** Throws a `ConnectError` with the matching code unless the change succeeded. */
export function assertChangeSucceeded<T extends { readonly kind: 'done' }>(
  changed: T | AdminChangeFailure,
): asserts changed is T {
  if (changed.kind === 'done') return
  const code = {
    invalid: Code.InvalidArgument,
    conflict: Code.Aborted,
    missing: Code.NotFound,
    full: Code.ResourceExhausted,
    refused: Code.Unavailable,
    unknown: Code.DeadlineExceeded,
  }[changed.kind]
  throw new ConnectError(changed.reason, code)
}
