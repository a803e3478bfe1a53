// `skep operator csi-plugin`: the CSI node plugin that mounts Torrents into pods as ephemeral inline volumes
// (docs/decisions/csi-volumes.md). One Unix socket serves the kubelet's plugin registration and CSI.

import { once } from 'node:events'
import { existsSync, rmSync } from 'node:fs'
import { createServer } from 'node:http2'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Code, ConnectError, type Interceptor, type ServiceImpl } from '@connectrpc/connect'
import { connectNodeAdapter } from '@connectrpc/connect-node'
import { requireNativeCalls } from '@skep/native/koffi.ts'
import { UsageError } from '@skep/runtime/command.ts'
import { OK } from '@skep/runtime/exit-codes.ts'
import { type Logger, openLogger } from '@skep/runtime/log.ts'
import { catchSignals } from '@skep/runtime/signals.ts'
import { infoHashSchema } from '@skep/wire/agent/control-fields.ts'
import { Node } from '@skep/wire/proto/gen/kubelet/csi_pb.js'
import { Registration } from '@skep/wire/proto/gen/kubelet/registration_pb.js'
import * as v from 'valibot'
import { API_GROUP, type Torrent } from '../api/types.ts'
import { parseFlags } from '../jobs/flags.ts'
import { getObjectOrNull } from '../kube/api.ts'
import { createKubeClient } from '../kube/client.ts'
import { apiPathOf } from '../kube/kinds.ts'
import type { Problem } from '../plan/torrents/plan.ts'
import {
  explainWait,
  type TorrentName,
  torrentNameOf,
  volumeNameOf,
  wantedInfoHashOf,
} from '../plan/torrents/volume.ts'
import { createVolume, deleteOrphanedVolumes, deleteVolume, enterVolumesDir, mountVolume } from './volumes.ts'

/**
 * The kubelet doubles its delay after each failed call, up to two minutes. So a call that has no new reason
 * to report waits this long for the data. The deletion of a waiting pod can take as much longer.
 */
const MAX_WAIT_MS = 30_000
const POLL_INTERVAL_MS = 2000
const ORPHAN_CHECK_INTERVAL_MS = 60_000

export async function csiPluginCommand(args: string[]): Promise<number> {
  const {
    node,
    'host-path': hostPath,
    'kubelet-dir': kubeletDir,
  } = parseFlags('csi-plugin', args, ['node', 'host-path', 'kubelet-dir'])
  requireNativeCalls('operator csi-plugin', UsageError)
  const log = openLogger({ level: 'info', format: 'json', name: node })
  const nodeService = createNodeService(node, join(hostPath, 'datasets'), log)
  const handler = connectNodeAdapter({
    interceptors: [reportErrors],
    routes: (router) =>
      router.service(Node, nodeService).service(Registration, {
        getInfo: () => ({ type: 'CSIPlugin', name: API_GROUP, supportedVersions: ['1.0.0'] }),
        notifyRegistrationStatus({ pluginRegistered, error }) {
          if (pluginRegistered) log.info('registered with the kubelet')
          else log.error({ reason: error }, 'the kubelet has rejected the plugin')
          return {}
        },
      }),
  })
  enterVolumesDir(hostPath)
  const deleteOrphans = (): void => {
    try {
      deleteOrphanedVolumes(join(kubeletDir, 'pods'))
    } catch (err) {
      log.warn({ err }, 'cannot delete orphaned volumes')
    }
  }
  deleteOrphans()
  setInterval(deleteOrphans, ORPHAN_CHECK_INTERVAL_MS)
  const socketPath = join(kubeletDir, 'plugins_registry', `${API_GROUP}.sock`)
  rmSync(socketPath, { force: true })
  const server = createServer((request, response) => {
    // The kubelet names the socket here, but Connect needs a host name.
    request.headers[':authority'] = 'localhost'
    handler(request, response)
  }).listen(socketPath)
  await once(server, 'listening')
  await catchSignals().first
  // This removes the socket. The mounts stay.
  server.close()
  return OK
}

/**
 * Passes the message of each error to the kubelet, which puts it in an event of the pod. After `Unavailable`,
 * the kubelet assumes that the volume may exist, so it unpublishes the volume when the pod ends.
 * Some kubelets use the message as a format string and others do not, so a percentage is spelled out, and
 * any other percent sign becomes a full-width one.
 */
const reportErrors: Interceptor = (next) => (request) =>
  next(request).catch((error) => {
    const { rawMessage, code } = ConnectError.from(error, Code.Unavailable)
    throw new ConnectError(rawMessage.replaceAll(/(?<=\d)%(?=[ )])/g, ' percent').replaceAll('%', '％'), code)
  })

function createNodeService(node: string, datasetsDir: string, log: Logger): ServiceImpl<typeof Node> {
  const kube = createKubeClient()
  /** The reason that the kubelet last got, for each volume that waits. */
  const reasonsByVolume = new Map<string, string>()

  /** Creates a volume from the wanted version, unless it exists. Returns why it cannot yet, or null. */
  async function tryCreate(
    volume: string,
    { namespace, name, version }: TorrentName,
  ): Promise<Problem | null> {
    const torrent = await getObjectOrNull<Torrent>(kube, apiPathOf('Torrent', namespace, name))
    const [datasetDir, infoHash] = [join(datasetsDir, namespace, name), wantedInfoHashOf(torrent, version)]
    if (!v.is(infoHashSchema, infoHash) || !existsSync(join(datasetDir, infoHash)))
      return explainWait(torrent, node, existsSync(datasetDir), version)
    if (!existsSync(volume)) createVolume(volume, join(datasetDir, infoHash))
    log.info({ volume, namespace, torrent: name, infoHash }, 'created a volume')
    return null
  }

  return {
    nodeGetInfo: () => ({ nodeId: node }),
    nodeGetCapabilities: () => ({}),
    async nodePublishVolume({ targetPath, volumeContext, readonly }, { signal }) {
      const [volume, torrent] = [volumeNameOf(targetPath), torrentNameOf(volumeContext, readonly)]
      if (typeof torrent === 'string') throw new ConnectError(torrent, Code.InvalidArgument)
      const deadlineMs = performance.now() + MAX_WAIT_MS
      while (!existsSync(volume)) {
        const problem = await tryCreate(volume, torrent)
        if (problem === null) break
        if (problem.reason !== reasonsByVolume.get(volume) || performance.now() > deadlineMs) {
          reasonsByVolume.set(volume, problem.reason)
          throw new Error(`the Torrent ${torrent.namespace}/${torrent.name} ${problem.message}`)
        }
        await sleep(POLL_INTERVAL_MS, null, { signal })
      }
      mountVolume(volume, targetPath)
      return {}
    },
    nodeUnpublishVolume({ targetPath }) {
      const volume = volumeNameOf(targetPath)
      reasonsByVolume.delete(volume)
      deleteVolume(volume, targetPath)
      return {}
    },
  }
}
