# Three replicas on a one-node cluster, such as kind, without a registry or a load balancer.
image:
  repository: localhost/skep
  tag: dev
  pullPolicy: Never
operator:
  replicas: 1
cluster:
  memory: 128Mi
  allowPrivate: "on"
  topologySpread:
    nodes: "Off"
  services:
    udp:
      type: ClusterIP
    http:
      type: ClusterIP
  storage:
    size: 256Mi
    retention: Delete
