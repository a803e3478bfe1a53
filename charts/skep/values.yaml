# Values of the chart. Each has a sentence; values.schema.json refuses what is not here.

# -- Instead of the chart's name in names of objects.
nameOverride: ""
# -- Instead of the release's and the chart's name in names of objects.
fullnameOverride: ""
# -- Labels for all objects of the release.
commonLabels: {}

image:
  # -- Where the one image of operator and replicas is pulled from; there is none that everybody could pull, so it has to be named.
  repository: ""
  # -- Its tag; empty: the chart's appVersion. Changing it rolls the cluster, followers first, leader last.
  tag: ""
  # -- When it is pulled: Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # -- Names of Secrets with credentials for the registry.
  pullSecrets: []

operator:
  # -- Pods of the operator; one acts, the others take over when it is gone.
  replicas: 2
  # -- cluster: it looks after all namespaces. namespace: only after operator.namespaces, with Roles instead of a ClusterRole.
  scope: cluster
  # -- With scope namespace: which ones; empty: that of the release.
  namespaces: []
  # -- Least serious line that is logged: debug, info, warn or error.
  logLevel: info
  # -- Port of /metrics, /livez and /readyz.
  metricsPort: 8080
  # -- Name of the Lease by which the acting pod is elected.
  leaseName: skep-operator
  # -- Further flags of `skep operator`.
  extraArgs: []
  # -- Requests and limits of its container.
  resources:
    requests:
      cpu: 50m
      memory: 160Mi
    limits:
      memory: 512Mi
  # -- Labels for its pods.
  podLabels: {}
  # -- Annotations for its pods.
  podAnnotations: {}
  # -- Nodes it may run on.
  nodeSelector: {}
  # -- Taints it bears.
  tolerations: []
  # -- Affinity of its pods.
  affinity: {}
  # -- Priority class of its pods.
  priorityClassName: ""

serviceAccount:
  # -- Make a ServiceAccount for the operator.
  create: true
  # -- Its name; empty: that of the operator.
  name: ""
  # -- Annotations for it.
  annotations: {}

rbac:
  # -- Make the roles of the operator and bind them.
  create: true
  # -- Names of the Secrets that the operator may read and change, such as skep-network-key and skep-tls; empty: any whose name it is told.
  secretNames: []
  # -- Let people who may edit or view a namespace do so with TrackerClusters.
  aggregate: true

crds:
  # -- Bring the custom resource definitions up to date before an upgrade, by a Job. Helm itself only installs them.
  upgrade: true

cluster:
  # -- Make a TrackerCluster with the release.
  create: true
  # -- Its name; empty: that of the release.
  name: ""
  # -- Labels for it.
  labels: {}
  # -- Annotations for it.
  annotations: {}
  # -- On uninstall delete the cluster first and wait until the operator has finished it, by a Job.
  deleteFirst: true
  # All that follows goes into spec of the TrackerCluster, every field of which may be given here: kubectl explain tc.spec

  # -- Pods that answer clients.
  replicas: 3
  # -- Peers with private addresses: auto (shown to private askers only), on or off.
  allowPrivate: auto
  services:
    udp:
      # -- ClusterIP, NodePort or LoadBalancer.
      type: LoadBalancer
      # -- Port of the nodes; empty: Kubernetes chooses.
      nodePort: null
      # -- Port of the Service.
      port: 6969
      # -- Annotations for the Service; most load balancers are configured by these.
      annotations: {}
    http:
      # -- ClusterIP, NodePort or LoadBalancer; ClusterIP is enough behind an Ingress or Gateway.
      type: LoadBalancer
      # -- Port of the nodes; empty: Kubernetes chooses.
      nodePort: null
      # -- Port of the Service.
      port: 8168
      # -- Annotations for the Service.
      annotations: {}
      # -- Networks of proxies whose X-Forwarded-For is believed; needed behind an Ingress or Gateway.
      trustedProxies: []
    perReplica:
      # -- A pair of Services of each replica's own, for announce URLs as tiers; the operator lets another replica answer there while theirs is gone. Of type LoadBalancer each is a load balancer.
      enabled: false
      # -- Annotations for these; $(ORDINAL) is the replica's number, for host names and addresses.
      annotations: {}
  tls:
    # -- off, optional (plain connections are answered, too) or required; empty: optional where a certificate is given, else off. Without one the operator makes its own.
    mode: null
    # -- Secret of type kubernetes.io/tls with the certificate for clients; see certManager for one that is made.
    secretName: null
  replicaTls:
    # -- Replicas know each other by certificates: off, optional (beside the network key) or required (instead of it); empty: optional where one is given, else off.
    mode: null
    # -- Secret with ca.crt, tls.crt and tls.key for all replicas; empty: the operator makes it.
    secretName: null
  # -- Whether clients need a ticket: off, optional or required; empty: as `skep ctl settings` has it.
  tickets: null
  xdp:
    # -- Network interface of the nodes at which announces are taken by AF_XDP, such as eth0; empty: off. It needs cluster.hostNetwork, and bypasses the nodes' firewall, connection tracking and NetworkPolicies.
    interface: null
  multicast:
    # -- Let clients on the nodes' link find the cluster and ask it without an address, by a sidecar beside each replica. It takes the nodes' network, and a node for each replica.
    enabled: false
    # -- Network interface of the nodes, such as eth1; empty: that of the default route.
    interface: null
  storage:
    # -- Size of the volume of each replica.
    size: 2Gi
    # -- StorageClass of the volumes; empty: the default one.
    className: null
    # -- What becomes of volumes when the cluster is deleted or shrinks: Retain or Delete.
    retention: Retain

certManager:
  # -- Issuer of cert-manager that makes and renews the certificate for clients, such as {name: letsencrypt, kind: ClusterIssuer}; empty: none.
  issuerRef: {}
  # -- Names in it; the Services' own are only for issuers that give them.
  dnsNames: []
  # -- Issuer of the replicas' certificate, one that nobody else gets certificates from; empty: none.
  replicaIssuerRef: {}

agents:
  # -- Peer agents that download and seed, in pods beside the cluster, found by its trackers; 0: none.
  replicas: 0
  storage:
    # -- Size of the volume of each: files, and what it remembers.
    size: 20Gi
    # -- StorageClass of the volumes; empty: the default one.
    className: ""
    # -- What becomes of the volumes when the release is deleted: Retain or Delete.
    retention: Retain
  # -- Announce URL of the cluster; empty: that of its Service, by https where cluster.tls.mode is required and the operator makes the certificate, else by UDP.
  tracker: ""
  # -- Secret whose entry client.key is a client key (`skep ctl keys add`), by which they are let in where tickets are required; empty: none.
  clientKeySecret: ""
  limits:
    # -- Bytes a second that each takes from all its peers, such as 10MB; empty: no limit.
    down: ""
    # -- The same that it gives them.
    up: ""
  # -- Requests and limits of the container.
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi

ingress:
  # -- Lead HTTP announces through an Ingress.
  enabled: false
  # -- IngressClass.
  className: ""
  # -- Annotations for the Ingress.
  annotations: {}
  # -- Host names.
  hosts: []
  # -- Paths that are led to the trackers, exactly; /stats and /metrics stay inside.
  paths: [/announce, /scrape]
  # -- Secret with the certificate; empty: no TLS.
  tlsSecret: ""

gateway:
  # -- Lead HTTP announces through a Gateway, by an HTTPRoute.
  enabled: false
  # -- The Gateways, such as [{name: public, namespace: gateways}].
  parentRefs: []
  # -- Host names.
  hostnames: []
  # -- Paths that are led to the trackers, exactly.
  paths: [/announce, /scrape]
  # -- Annotations for the HTTPRoute.
  annotations: {}

networkPolicy:
  # -- Limit who may reach the operator, and the replicas' ports that are not for clients.
  enabled: true
  # -- Networks of the nodes, such as 10.0.0.0/16: replicas with hostNetwork or multicast speak from there. Name them before you turn either on or off.
  nodes: []
  # -- Peers that may read the operator's metrics, as in a NetworkPolicy; empty: all.
  metricsFrom: []
  # -- Peers that may announce, as in a NetworkPolicy; empty: all.
  clientsFrom: []

serviceMonitor:
  # -- Let the Prometheus operator scrape operator and trackers.
  enabled: false
  # -- Time between scrapes.
  interval: 30s
  # -- Labels by which Prometheus finds it.
  labels: {}

prometheusRule:
  # -- Alerts for the Prometheus operator.
  enabled: false
  # -- Page that each alert's runbook is a section of.
  runbooks: docs/kubernetes/runbooks.md
  # -- Labels by which Prometheus finds it.
  labels: {}

dashboard:
  # -- A Grafana dashboard in a ConfigMap, for Grafana's sidecar.
  enabled: false
  # -- Namespace of the ConfigMap; empty: that of the release.
  namespace: ""
  # -- Labels by which the sidecar finds it.
  labels:
    grafana_dashboard: "1"
  # -- Annotations for it, such as the folder.
  annotations: {}

tests:
  # -- How long `helm test` waits for each URL to answer, seconds.
  patienceSeconds: 120
  k6:
    # -- `helm test` also loads the cluster with k6, a program of its own that is pulled from `image` (docs/performance/k6.md).
    enabled: false
    # -- Image with k6, as its makers publish it.
    image: grafana/k6:1.8.1
    # -- Which scenario: steady, flash-crowd, churn, life, scrape-storm or abuse.
    scenario: steady
    # -- How long, seconds.
    seconds: 60
    # -- Announces a second, or what else the scenario is made of.
    rate: 2000
