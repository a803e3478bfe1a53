// The type of the control API's handlers.

import type { ServiceImpl } from '@connectrpc/connect'
import type { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

/** A handler for every method. Each subject's file returns an object that `satisfies Partial<Handlers>`. */
export type Handlers = ServiceImpl<typeof Cluster>
