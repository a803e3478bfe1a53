// What a replica's container has beside the usual where it answers by AF_XDP. Kubernetes gives added
// capabilities to root alone, so it begins as root, and becomes the usual user before it reads anything: the
// volume stays that user's. Refuses: the ConfigMap, which containers without these rights read, too.

import type { Settled } from '../model/settle.ts'

/**
 * Three to attach, which no thread keeps (with BPF the runtime's seccomp profile lets bpf(2) through); one to
 * lock packet memory, since a pod has no field for that limit; one to stop being root.
 */
const CAPABILITIES = ['BPF', 'NET_ADMIN', 'NET_RAW', 'IPC_LOCK', 'SETUID']

type Additions = { readonly flags: string[]; readonly env: object[]; readonly security: object }

export const xdpAdditions = ({ xdp }: Settled, user: number): Additions =>
  xdp.interface === undefined
    ? { flags: [], env: [], security: {} }
    : {
        flags: ['--udp-engine=xdp', `--udp-interface=${xdp.interface}`],
        env: [{ name: 'XDP_USER', value: String(user) }],
        security: { runAsNonRoot: false, runAsUser: 0, capabilities: { drop: ['ALL'], add: CAPABILITIES } },
      }
