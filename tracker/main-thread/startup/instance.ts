// Describes a running replica for the registry through which commands find it.

import { connectAddressOf } from '@skep/runtime/addresses.ts'
import type { Instance } from '@skep/runtime/instances.ts'
import { formatEndpoint } from '@skep/runtime/options/values.ts'
import { publicAnnounceUrls, servedUrls } from '@skep/wire/tracker/public-urls.ts'
import { networkKeyPath } from '../../admin/keys/network-key.ts'
import type { TrackerConfig } from '../../config/options.ts'
import type { AnnounceListeners } from './base-services.ts'

/** Returns the replica's entry. `announce` is missing until the replica has opened those ports. */
export function trackerInstanceOf(
  { dataDir, networkKeyFile, controlHost, publicUrls, tls, shard, httpAnnounces }: TrackerConfig,
  controlPort: number,
  announce?: AnnounceListeners,
): Instance {
  const endpoint = (host: string, port: number) => formatEndpoint({ host: connectAddressOf(host), port })
  const secretFile = networkKeyPath(dataDir, networkKeyFile)
  const instance = {
    kind: 'tracker',
    dataDir,
    secretFile,
    control: endpoint(controlHost, controlPort),
  } as const
  if (announce === undefined) return instance
  const requiresTls = tls === 'required'
  const hosts = announce.hosts.map((host) => (host.includes(':') ? `[${host}]` : host))
  const urls = publicAnnounceUrls(publicUrls.length > 0 ? publicUrls : hosts, [{ ...announce, requiresTls }])
  return {
    ...instance,
    httpUrl: `http${requiresTls ? 's' : ''}://${endpoint(announce.hosts[0]!, announce.httpPort)}`,
    // Every replica serves every torrent, so the URLs of shard 0 suffice.
    announceUrls: shard ? [] : servedUrls(urls, !httpAnnounces).filter((url) => !url.startsWith('ws')),
  }
}
