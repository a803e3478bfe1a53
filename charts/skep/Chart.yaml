apiVersion: v2
name: skep
description: A highly available BitTorrent tracker, replicated with Raft, and its Kubernetes operator
type: application
version: 0.11.0
appVersion: 0.11.0
# The CRDs use the CEL quantity library.
kubeVersion: ">=1.30.0-0"
keywords: [bittorrent, tracker, udp, raft, operator]
annotations:
  artifacthub.io/category: networking
  artifacthub.io/license: MIT
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/prerelease: "true"
  artifacthub.io/crds: |
    - kind: TrackerCluster
      version: v1alpha1
      name: trackerclusters.skep.dev
      displayName: Tracker cluster
      description: A BitTorrent tracker whose swarm table is replicated to each of its pods
    - kind: TorrentPolicy
      version: v1alpha1
      name: torrentpolicies.skep.dev
      displayName: Torrent policy
      description: An allow list or deny list of torrents, applied to every replica
    - kind: TrackerBackup
      version: v1alpha1
      name: trackerbackups.skep.dev
      displayName: Tracker backup
      description: A one-time or scheduled backup of a cluster to S3 or a volume
    - kind: Torrent
      version: v1alpha1
      name: torrents.skep.dev
      displayName: Torrent
      description: A dataset that is fetched once and distributed to all selected nodes
  artifacthub.io/crdsExamples: |
    - apiVersion: skep.dev/v1alpha1
      kind: TrackerCluster
      metadata:
        name: tracker
      spec:
        replicas: 3
