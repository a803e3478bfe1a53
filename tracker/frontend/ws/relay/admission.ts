// Decides which agents may connect to this replica so that their web UI can reach them through it. By default
// an agent needs a passkey or a client key of this cluster. Agents without credentials are relayed only if
// `--relay-agents` allows it.

import { credentialOffsetOf } from '../../../swarm/credentials/credentials.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { Authenticator } from '../../auth/authenticator.ts'
import { NO_CREDENTIAL, PresentedCredential } from '../../auth/presented-credential.ts'
import { AUTH_FAILURE_MESSAGES } from '../../auth/rejections.ts'
import type { Handshake } from '../connection/server.ts'

export type AgentRelayPolicy = 'nobody' | 'passkey' | 'anyone'

const SIGNED_QUERY_PATTERN = /(^|&)mac=/

export class AgentAdmission {
  private readonly authenticator: Authenticator
  private readonly policy: AgentRelayPolicy
  private readonly store: Store
  /** Number of the most recently checked passkey or key, or 0 for none. */
  lastCredentialNumber = 0

  constructor(store: Store, policy: AgentRelayPolicy) {
    this.authenticator = new Authenticator(store)
    this.policy = policy
    this.store = store
  }

  /**
   * Returns a function that is true as long as the most recently admitted credential has not been revoked.
   */
  createNotRevokedCheck(): () => boolean {
    const { lastCredentialNumber, store } = this
    return () => lastCredentialNumber === 0 || credentialOffsetOf(store, lastCredentialNumber) >= 0
  }

  /** Authenticates an agent. Returns the rejection message for its user, or '' if it is admitted. */
  rejectionReason({ path, query, passkey }: Handshake): string {
    if (this.policy === 'nobody') return 'agent relaying is disabled on this tracker (--relay-agents)'
    const { authenticator } = this
    const credential = new PresentedCredential()
    if (passkey !== null) credential.parsePasskeyText(passkey, 0, passkey.length)
    else if (SIGNED_QUERY_PATTERN.test(query)) credential.parseSignedQuery(path, query, 0, query.length)
    if (credential.kind === NO_CREDENTIAL && this.policy === 'passkey')
      return 'this tracker relays only agents with a passkey: set --relay to a personal announce URL'
    authenticator.refreshClock()
    const result = authenticator.authenticate(credential, new Int32Array(0), 0, 0)
    this.lastCredentialNumber = authenticator.lastAdmittedCredentialId
    return AUTH_FAILURE_MESSAGES[result]!
  }
}
