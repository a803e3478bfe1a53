// The decisions of the CSI node plugin: which Torrent a volume names, and why its pod has to wait.

import { datasetNameSchema } from '@skep/wire/agent/datasets.ts'
import * as v from 'valibot'
import type { Torrent } from '../../api/types.ts'
import type { Problem } from './plan.ts'
import { revisionOf } from './source.ts'

/** The kubelet sets the attributes with this prefix, and overwrites those of the pod's author. */
const POD_INFO_PREFIX = 'csi.storage.k8s.io/'

/** `version` is a `spec.version` or an info-hash. Without it, a volume gets the current version. */
export type TorrentName = {
  readonly namespace: string
  readonly name: string
  readonly version?: string | undefined
}

/** Returns `POD-UID_VOLUME-NAME` for the path at which the kubelet wants a volume. Throws for other paths. */
export function volumeNameOf(targetPath: string): string {
  const match = /\/pods\/([\w-]+)\/volumes\/kubernetes\.io~csi\/([\w-]+)\/mount$/.exec(targetPath)
  if (match === null) throw new Error(`${targetPath} is not the path of a pod's inline volume`)
  return `${match[1]}_${match[2]}`
}

/** Returns the Torrent that a volume names, which is always in the pod's namespace, or else an error text. */
export function torrentNameOf(
  attributes: Readonly<Record<string, string>>,
  isReadOnly: boolean,
): TorrentName | string {
  const {
    torrent: name = '',
    version,
    [`${POD_INFO_PREFIX}pod.namespace`]: namespace = '',
    ...others
  } = attributes
  const unknown = Object.keys(others).find((key) => !key.startsWith(POD_INFO_PREFIX))
  // A container runtime may make a mount writable again unless the kubelet asks it not to.
  if (!isReadOnly) return 'the volume needs csi.readOnly: true'
  if (unknown !== undefined)
    return `volumeAttributes.${unknown} is unknown; the attributes are torrent and version`
  return v.is(datasetNameSchema, `${namespace}/${name}`)
    ? { namespace, name, version }
    : "volumeAttributes.torrent must be the name of a Torrent in the pod's namespace"
}

/** Returns the info-hash that a volume asks for. The result is not validated. */
export function wantedInfoHashOf(torrent: Torrent | null, version?: string): string | undefined {
  if (!version || !torrent?.status) return torrent?.status?.infoHash
  const { spec, status } = torrent
  const { versions = [] } = status
  // An earlier source may have had the same name.
  if (version === spec.version)
    return versions.find(({ revision }) => revision === revisionOf(spec))?.infoHash
  return versions.find((one) => one.version === version)?.infoHash ?? version
}

/**
 * Returns why a node lacks the wanted version of a Torrent. The message continues "the Torrent NAME".
 * `isAssigned` is true if the node's agent has a directory for the Torrent.
 */
export function explainWait(
  torrent: Torrent | null,
  node: string,
  isAssigned: boolean,
  version?: string,
): Problem {
  if (torrent === null) return { reason: 'NotFound', message: 'does not exist' }
  const { infoHash, progress = '0%', failures, conditions } = torrent.status ?? {}
  if (wantedInfoHashOf(torrent, version) !== infoHash && version !== torrent.spec.version)
    return {
      reason: 'VersionNotFound',
      message: `has no version "${version}" on ${node}, because a node gets only the current version and keeps spec.retention.versions of them; name another in volumeAttributes.version, or apply the spec of that version`,
    }
  const failure = failures?.find((other) => other.node === node)
  if (infoHash !== undefined && !isAssigned && failure === undefined)
    return {
      reason: 'NotAssigned',
      message: `is not assigned to ${node}; check its spec.nodeSelector, and that an agent of a DaemonSet runs there with the plugin's hostPath`,
    }
  const { reason, message } = failure ??
    conditions?.[0] ?? { reason: 'Pending', message: 'no operator has reconciled it' }
  return { reason, message: `is not complete on ${node} (${reason}, ${progress}): ${message}` }
}
