// Flags, environment and security settings that a replica's container needs for AF_XDP. Kubernetes grants
// added capabilities only to root, so the process starts as root and switches to the regular user before it
// reads any file. The volume's ownership therefore does not change. The flags are not in the ConfigMap, which
// containers without these capabilities also read.

import type { SpecWithDefaults } from '../api/defaults.ts'

/**
 * BPF, NET_ADMIN and NET_RAW are needed to attach the XDP program and are dropped afterwards. BPF also makes
 * the runtime's seccomp profile allow bpf(2). IPC_LOCK allows locking packet memory, since pods cannot set
 * RLIMIT_MEMLOCK. SETUID allows dropping root.
 */
const XDP_LINUX_CAPABILITIES = ['BPF', 'NET_ADMIN', 'NET_RAW', 'IPC_LOCK', 'SETUID']

type XdpContainerAdditions = {
  readonly trackerFlags: string[]
  readonly env: object[]
  readonly securityContext: object
}

export const xdpContainerAdditions = ({ xdp }: SpecWithDefaults, user: number): XdpContainerAdditions =>
  xdp.interface === undefined
    ? { trackerFlags: [], env: [], securityContext: {} }
    : {
        trackerFlags: ['--udp-engine=xdp', `--udp-interface=${xdp.interface}`],
        env: [{ name: 'XDP_USER', value: String(user) }],
        securityContext: {
          runAsNonRoot: false,
          runAsUser: 0,
          capabilities: { drop: ['ALL'], add: XDP_LINUX_CAPABILITIES },
        },
      }
