// Maps failed administrative changes, such as to settings or credentials, to Connect error codes.

import { Code, ConnectError } from '@connectrpc/connect'
import type { AdminChangeFailure } from './table-editor.ts'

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
