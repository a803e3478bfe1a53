// Forwards leader-only calls. If a follower rejects a unary call with Unavailable, the call is resent to the
// leader address in that follower's status. This is safe because a follower changes nothing.

import { Code, ConnectError, type Interceptor } from '@connectrpc/connect'
import { Cluster, Role, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

/** Returns the forwarding interceptor. `status` queries the replica that the client is connected to. */
export const leaderForwardingInterceptor =
  (status: () => Promise<StatusResponse>): Interceptor =>
  (next) =>
  async (request) => {
    try {
      return await next(request)
    } catch (error) {
      const isUnavailable = error instanceof ConnectError && error.code === Code.Unavailable
      if (!isUnavailable || request.stream || request.method.name === Cluster.method.status.name) throw error
      const { raft } = await status().catch(() => Promise.reject(error))
      const leader = raft?.leaderControlAddress ?? ''
      if (leader === '' || raft?.role === Role.LEADER) throw error
      const leaderUrl = new URL(request.url)
      leaderUrl.host = leader
      return await next({ ...request, url: leaderUrl.href }).catch((leaderError: unknown) => {
        // If the leader is unreachable from here, the original error is more useful because it names the
        // leader.
        throw ConnectError.from(leaderError).cause === undefined ? leaderError : error
      })
    }
  }
