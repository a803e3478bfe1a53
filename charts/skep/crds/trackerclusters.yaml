# Generated: npm run manifests
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: trackerclusters.skep.dev
  labels:
    app.kubernetes.io/name: skep
spec:
  group: skep.dev
  scope: Namespaced
  names:
    kind: TrackerCluster
    listKind: TrackerClusterList
    plural: trackerclusters
    singular: trackercluster
    shortNames:
      - tc
    categories:
      - skep
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=="Ready")].status
          description: Clients are answered by as many replicas as asked for
        - name: Leader
          type: string
          jsonPath: .status.leader
          description: The pod that leads
        - name: Term
          type: integer
          jsonPath: .status.term
          description: "Raft term: how many elections there were"
        - name: Voters
          type: integer
          jsonPath: .status.voters
          description: Members that vote
        - name: Replicas
          type: integer
          jsonPath: .status.readyReplicas
          description: Pods that answer clients
        - name: Announces/s
          type: number
          jsonPath: .status.announcesPerSecond
          description: Announces answered a second
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Since it was made
        - name: Wished
          type: integer
          jsonPath: .status.wishedReplicas
          description: Replicas that are aimed at
          priority: 1
        - name: Torrents
          type: integer
          jsonPath: .status.torrents
          description: Torrents in the swarm table
          priority: 1
        - name: Peers
          type: integer
          jsonPath: .status.peers
          description: Peers in the swarm table
          priority: 1
        - name: Version
          type: string
          jsonPath: .status.version
          description: Oldest version that runs
          priority: 1
        - name: Step
          type: string
          jsonPath: .status.lastStep.kind
          description: What the operator did last
          priority: 1
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.replicas
          statusReplicasPath: .status.replicas
          labelSelectorPath: .status.selector
      schema:
        openAPIV3Schema:
          description: A BitTorrent tracker whose swarm table is replicated to each of its pods by Raft.
          type: object
          properties:
            apiVersion:
              type: string
              description: Version of the schema of this object.
            kind:
              type: string
              description: Always TrackerCluster.
            metadata:
              type: object
            spec:
              description: The cluster as it should be. All of it may be left out.
              type: object
              properties:
                replicas:
                  description: Pods that answer clients, 1 to 32; any number serves. Voters are the largest odd number up to
                    maxVoters. Default 3.
                  type: integer
                  format: int32
                  default: 3
                  minimum: 1
                  maximum: 32
                maxVoters:
                  description: "Most replicas that vote: 1, 3, 5 or 7. More votes bear more losses and make each change slower.
                    Default 5."
                  type: integer
                  format: int32
                  default: 5
                  minimum: 1
                  maximum: 7
                  x-kubernetes-validations:
                    - rule: self % 2 == 1
                      message: "spec.maxVoters must be odd: one more than an odd number bears no more losses"
                tolerateFailures:
                  description: "Replicas that may be lost at once without losing service, 0 to 3; n asks for 2n+1 replicas and
                    voters. Default: unsaid."
                  type: integer
                  format: int32
                  minimum: 0
                  maximum: 3
                image:
                  description: The image of the replicas; its tag is their version.
                  type: object
                  properties:
                    repository:
                      description: "Where it is pulled from. Default: where the operator was."
                      type: string
                    tag:
                      description: "Its tag, the version. Default: the operator's own version."
                      type: string
                    pullPolicy:
                      description: When it is pulled. Default IfNotPresent.
                      type: string
                      enum:
                        - Always
                        - IfNotPresent
                        - Never
                      default: IfNotPresent
                    pullSecrets:
                      description: Names of secrets in the same namespace. Default none.
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                        pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                        maxLength: 253
                  default:
                    pullPolicy: IfNotPresent
                storage:
                  description: The volume of each replica.
                  type: object
                  properties:
                    size:
                      description: Of each volume; may grow where the class allows it, never shrink. Default 2Gi.
                      type: string
                      default: 2Gi
                      pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$
                      maxLength: 32
                      x-kubernetes-validations:
                        - rule: quantity(self).compareTo(quantity('256Mi')) >= 0
                          message: spec.storage.size must be at least 256Mi
                    className:
                      description: "StorageClass of the volumes; fixed. Default: the Kubernetes cluster's default class."
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    retention:
                      description: What becomes of volumes when the resource is deleted or the cluster shrinks. Default Retain.
                      type: string
                      enum:
                        - Retain
                        - Delete
                      default: Retain
                  default:
                    size: 2Gi
                    retention: Retain
                  x-kubernetes-validations:
                    - rule: quantity(self.size).compareTo(quantity(oldSelf.size)) >= 0
                      message: "spec.storage.size must not shrink: volumes cannot"
                      fieldPath: .size
                    - rule: has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className ==
                        oldSelf.className)
                      message: "spec.storage.className is fixed: volumes cannot move; back up, and restore into a new cluster"
                      fieldPath: .className
                services:
                  description: How clients reach the cluster; UDP and HTTP are Services of their own.
                  type: object
                  properties:
                    udp:
                      description: The Service for UDP (BEP 15).
                      type: object
                      properties:
                        type:
                          description: Default LoadBalancer.
                          type: string
                          enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                          default: LoadBalancer
                        nodePort:
                          description: "Port of a node, 1 to 65535 as the API server allows it. Default: chosen by the API server."
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 65535
                        annotations:
                          description: Of the Service object; most load balancers are configured by these. Default none.
                          type: object
                          additionalProperties:
                            type: string
                        externalTrafficPolicy:
                          description: Local keeps the clients' addresses, which a tracker hands out; Cluster hides them. Default Local.
                          type: string
                          enum:
                            - Local
                            - Cluster
                          default: Local
                        loadBalancerClass:
                          description: As in a Service; cannot be changed later.
                          type: string
                        loadBalancerSourceRanges:
                          description: Networks that may come in, where the load balancer supports it. Default all.
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            type: string
                            pattern: ^([0-9.]+/[0-9]{1,2}|[0-9a-fA-F:.]+/[0-9]{1,3})$
                            maxLength: 50
                          maxItems: 64
                        port:
                          description: Port of the Service; with hostNetwork of the node. Default 6969.
                          type: integer
                          format: int32
                          default: 6969
                          minimum: 1
                          maximum: 65535
                      default:
                        type: LoadBalancer
                        externalTrafficPolicy: Local
                        port: 6969
                      x-kubernetes-validations:
                        - rule: "!has(self.nodePort) || self.type != 'ClusterIP'"
                          message: "spec.services.udp.nodePort: a Service of type ClusterIP has none"
                          fieldPath: .nodePort
                    http:
                      description: "The Service for HTTP: announce, scrape, stats and metrics."
                      type: object
                      properties:
                        type:
                          description: Default LoadBalancer.
                          type: string
                          enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                          default: LoadBalancer
                        nodePort:
                          description: "Port of a node, 1 to 65535 as the API server allows it. Default: chosen by the API server."
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 65535
                        annotations:
                          description: Of the Service object; most load balancers are configured by these. Default none.
                          type: object
                          additionalProperties:
                            type: string
                        externalTrafficPolicy:
                          description: Local keeps the clients' addresses, which a tracker hands out; Cluster hides them. Default Local.
                          type: string
                          enum:
                            - Local
                            - Cluster
                          default: Local
                        loadBalancerClass:
                          description: As in a Service; cannot be changed later.
                          type: string
                        loadBalancerSourceRanges:
                          description: Networks that may come in, where the load balancer supports it. Default all.
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            type: string
                            pattern: ^([0-9.]+/[0-9]{1,2}|[0-9a-fA-F:.]+/[0-9]{1,3})$
                            maxLength: 50
                          maxItems: 64
                        port:
                          description: Port of the Service; with hostNetwork of the node. Default 8168.
                          type: integer
                          format: int32
                          default: 8168
                          minimum: 1
                          maximum: 65535
                          x-kubernetes-validations:
                            - rule: self != 5560 && self != 8169
                              message: "spec.services.http.port: 5560 and 8169 are taken by the replicas themselves"
                        trustedProxies:
                          description: Networks of proxies whose X-Forwarded-For is believed, such as the Ingress controller's pods.
                            Default none.
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            type: string
                            pattern: ^([0-9.]+/[0-9]{1,2}|[0-9a-fA-F:.]+/[0-9]{1,3})$
                            maxLength: 50
                          maxItems: 64
                      default:
                        type: LoadBalancer
                        externalTrafficPolicy: Local
                        port: 8168
                      x-kubernetes-validations:
                        - rule: "!has(self.nodePort) || self.type != 'ClusterIP'"
                          message: "spec.services.http.nodePort: a Service of type ClusterIP has none"
                          fieldPath: .nodePort
                    perReplica:
                      description: "An address of its own for each replica, beside the common ones: announce URLs as tiers."
                      type: object
                      properties:
                        enabled:
                          description: "A Service a replica for UDP and one for HTTP, of the same types as the common ones. While its
                            replica does not answer, a Service leads to another one. Default false: of type
                            LoadBalancer each has its price."
                          type: boolean
                          default: false
                        annotations:
                          description: Of each of these Services; $(ORDINAL) in a value is the number of the replica, for addresses and
                            host names. Default none.
                          type: object
                          additionalProperties:
                            type: string
                          maxProperties: 32
                  default:
                    udp:
                      type: LoadBalancer
                      externalTrafficPolicy: Local
                      port: 6969
                    http:
                      type: LoadBalancer
                      externalTrafficPolicy: Local
                      port: 8168
                hostNetwork:
                  description: "Pods use their node's network, one a node: no address translation at all. Default false."
                  type: boolean
                  default: false
                xdp:
                  description: More answers a core by AF_XDP, past the nodes' firewall, connection tracking and NetworkPolicies.
                  type: object
                  properties:
                    interface:
                      description: "Network interface of the nodes at which announces are taken, such as eth0. It needs hostNetwork,
                        and containers begin as root for it. Default: none, and ordinary sockets answer."
                      type: string
                      pattern: ^[A-Za-z0-9_][A-Za-z0-9_.@-]*$
                      maxLength: 15
                      x-kubernetes-validations:
                        - rule: self != 'lo'
                          message: "spec.xdp.interface: lo reaches nobody but the node itself"
                multicast:
                  description: The cluster is found and asked by multicast on the nodes' link, without an address.
                  type: object
                  properties:
                    enabled:
                      description: A sidecar beside each replica, which takes hostNetwork and a node for each replica. Default
                        false.
                      type: boolean
                      default: false
                    interface:
                      description: "Network interface of the nodes, such as eth1; of the same name on each. Default: that of the
                        default route."
                      type: string
                      pattern: ^[A-Za-z0-9_][A-Za-z0-9_.@-]*$
                      maxLength: 15
                      x-kubernetes-validations:
                        - rule: self != 'lo'
                          message: "spec.multicast.interface: lo reaches nobody but the node itself"
                    group:
                      description: "IPv4 group and port, of one cluster on a link only; by IPv6 ff15:: and the same four bytes.
                        Default 239.192.69.69:5556."
                      type: string
                      default: 239.192.69.69:5556
                      pattern: ^(22[4-9]|23[0-9])(\.[0-9]{1,3}){3}:[0-9]{1,5}$
                      maxLength: 21
                    resources:
                      description: "Requests and limits of the sidecar's container. Default: requests of 20m CPU and 96Mi."
                      type: object
                      properties:
                        requests:
                          description: "What the scheduler sets aside, such as memory: 128Mi."
                          type: object
                          additionalProperties:
                            x-kubernetes-int-or-string: true
                        limits:
                          description: What it may take at most.
                          type: object
                          additionalProperties:
                            x-kubernetes-int-or-string: true
                  default:
                    enabled: false
                    group: 239.192.69.69:5556
                networkKey:
                  description: "The secret from which all traffic between replicas is encrypted. Default: made by the operator."
                  type: object
                  properties:
                    secretName:
                      description: "A Secret of the same namespace. Default: one is made, <name>-network-key."
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    key:
                      description: Which entry of the Secret. Default network.key.
                      type: string
                      maxLength: 253
                tls:
                  description: "Encrypted ways in for clients: https, wss, the control API."
                  type: object
                  properties:
                    mode:
                      description: "optional (plain connections are answered, too), required (only probes and the pod itself speak
                        plainly) or off, in quotes. Default: optional with a secretName, else off."
                      type: string
                      enum:
                        - "off"
                        - optional
                        - required
                    secretName:
                      description: "A Secret of type kubernetes.io/tls in the same namespace; what changes in it is taken up without
                        a restart. Default: the operator makes one, <name>-tls, with an authority of its own,
                        and renews it."
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    dnsNames:
                      description: Further names and addresses in a certificate that the operator makes, up to 32. Default none.
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                        pattern: ^(\*\.)?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9a-fA-F:.]+$
                        maxLength: 253
                      maxItems: 32
                    hsts:
                      description: Browsers are told to come by https alone from then on (HSTS). Default false.
                      type: boolean
                      default: false
                  x-kubernetes-validations:
                    - rule: "!has(self.secretName) || !has(self.dnsNames)"
                      message: "spec.tls.dnsNames are for a certificate that the operator makes: leave them out, or
                        spec.tls.secretName"
                      fieldPath: .dnsNames
                    - rule: "!self.hsts || (has(self.mode) ? self.mode != 'off' : has(self.secretName))"
                      message: spec.tls.hsts would lock browsers out where spec.tls.mode is off
                      fieldPath: .hsts
                replicaTls:
                  description: Certificates by which replicas know each other, instead of the network key.
                  type: object
                  properties:
                    mode:
                      description: "optional (whoever has the network key gets in, too), required (only who has a certificate does)
                        or off, in quotes. From off to required it goes by optional, in two roll-outs, and the
                        same way back. Default: optional with a secretName, else off."
                      type: string
                      enum:
                        - "off"
                        - optional
                        - required
                    secretName:
                      description: "A Secret of the same namespace with ca.crt, tls.crt and tls.key, whose certificate is for
                        *.<name>-replicas.<namespace>.svc. Default: the operator makes one,
                        <name>-replica-tls, and renews it."
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                tickets:
                  description: 'Whether clients need a ticket: off (none is looked at), optional (a wrong one is refused) or
                    required; "off" in quotes, or YAML takes it for a boolean. Default: as `skep ctl settings`
                    has it, off at first.'
                  type: string
                  enum:
                    - "off"
                    - optional
                    - required
                denyNetworks:
                  description: "Networks whose clients get no answer, such as 192.0.2.0/24, up to 1000; [] for none. Default: as
                    `skep ctl access networks` has it, so a list that is left out again stays in force."
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                    pattern: ^([0-9.]+/[0-9]{1,2}|[0-9a-fA-F:.]+/[0-9]{1,3})$
                    maxLength: 50
                  maxItems: 1000
                consistency:
                  description: "When a change is answered: committed (a majority has it on disk) or relaxed (before). Default
                    committed."
                  type: string
                  enum:
                    - committed
                    - relaxed
                  default: committed
                keepalive:
                  description: Time between signs of life of the leader, a duration such as 500ms or 1s, from 50ms to 1m.
                    Default 1s.
                  type: string
                  default: 1s
                  pattern: ^([0-9]+(ms|s|m))+$
                  maxLength: 16
                  x-kubernetes-validations:
                    - rule: duration(self) >= duration('50ms') && duration(self) <= duration('1m')
                      message: spec.keepalive must be a duration from 50ms to 1m
                missed:
                  description: Keepalives without which a leader is taken for dead, 2 to 100. Default 2.
                  type: integer
                  format: int32
                  default: 2
                  minimum: 2
                  maximum: 100
                memory:
                  description: Room of the swarm table of each replica, a quantity such as 512Mi; fixed at birth. Default 512Mi.
                  type: string
                  default: 512Mi
                  pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$
                  maxLength: 32
                  x-kubernetes-validations:
                    - rule: quantity(self).compareTo(quantity('16Mi')) >= 0
                      message: spec.memory must be at least 16Mi
                allowPrivate:
                  description: 'Peers with private addresses: auto (shown to private askers only), on (like any other) or off
                    (refused). Write "on" and "off" in quotes, or YAML takes them for booleans. Default auto.'
                  type: string
                  enum:
                    - auto
                    - "on"
                    - "off"
                  default: auto
                preferHighest:
                  description: "Leadership goes back to the highest replica that has caught up. Default false: it stays where it
                    is."
                  type: boolean
                  default: false
                options:
                  description: Further options of `skep tracker` by name, without dashes; those that the operator sets itself
                    are refused. Default none.
                  type: object
                  additionalProperties:
                    type: string
                    minLength: 1
                    maxLength: 4096
                    pattern: ^[^\n\x00]*$
                  maxProperties: 64
                  x-kubernetes-validations:
                    - rule: self.all(name, name.matches('^[a-z][a-z0-9-]*$'))
                      message: "spec.options: names are written as in skep tracker --help, without the dashes in front"
                    - rule: "!self.exists(name, name in ['name', 'id', 'host', 'udp-port', 'udp-interface', 'http-port',
                        'health-port', 'control-host', 'control-port', 'initial-members', 'join',
                        'peers-file', 'replica-port', 'replica-host', 'replica-address', 'learner',
                        'max-voters', 'prefer-highest', 'keepalive', 'missed', 'consistency', 'data-dir',
                        'network-key-file', 'purge-on-stop', 'memory', 'allow-private', 'tickets',
                        'deny-networks', 'tls', 'tls-cert', 'tls-key', 'hsts', 'replica-tls',
                        'replica-tls-port', 'replica-tls-cert', 'replica-tls-key', 'replica-tls-ca',
                        'allow-list', 'deny-list', 'trusted-proxies', 'config'])"
                      message: spec.options names an option that the operator sets itself, mostly by a field of its own
                purgeOnDelete:
                  description: When the resource is deleted, replicas delete their log and snapshots before their pods go.
                    Default false.
                  type: boolean
                  default: false
                autoscaling:
                  description: "The operator chooses the number of replicas by load. Default: it does not, and replicas is the
                    number."
                  type: object
                  properties:
                    min:
                      description: Fewest replicas. Default 3.
                      type: integer
                      format: int32
                      default: 3
                      minimum: 1
                      maximum: 32
                    max:
                      description: Most replicas. Default 9.
                      type: integer
                      format: int32
                      default: 9
                      minimum: 1
                      maximum: 32
                    announcesPerSecondPerReplica:
                      description: Announces a second that one replica is to bear; above it one is added, well below it one is
                        taken. Default 20000.
                      type: integer
                      format: int32
                      default: 20000
                      minimum: 1
                      maximum: 100000000
                    memoryPercent:
                      description: Share of the table's room above which status warns that memory, not replicas, is short, percent.
                        Default 85.
                      type: integer
                      format: int32
                      default: 85
                      minimum: 1
                      maximum: 100
                    upAfterSeconds:
                      description: How long the load has to be high before a replica is added, seconds. Default 30.
                      type: integer
                      format: int32
                      default: 30
                      minimum: 0
                      maximum: 86400
                    downAfterSeconds:
                      description: How long the load has to be low before one is taken, seconds. Default 300.
                      type: integer
                      format: int32
                      default: 300
                      minimum: 0
                      maximum: 86400
                  x-kubernetes-validations:
                    - rule: self.min <= self.max
                      message: spec.autoscaling.min is above spec.autoscaling.max
                      fieldPath: .min
                resources:
                  description: "Requests and limits of the tracker's container, as in any pod. Default: requests of 100m CPU and
                    the memory it may take."
                  type: object
                  properties:
                    requests:
                      description: "What the scheduler sets aside, such as cpu: 2."
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                    limits:
                      description: What it may use at most; memory must be spec.memory and 256Mi at least.
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                topologySpread:
                  description: Whether replicas have to, or had better, be on different nodes and zones.
                  type: object
                  properties:
                    nodes:
                      description: "Required: no two replicas on one node; Preferred: if it can be; Off. Default Preferred."
                      type: string
                      enum:
                        - Required
                        - Preferred
                        - "Off"
                      default: Preferred
                    zones:
                      description: "Required: no two replicas in one zone; Preferred: if it can be; Off. Default Preferred."
                      type: string
                      enum:
                        - Required
                        - Preferred
                        - "Off"
                      default: Preferred
                  default:
                    nodes: Preferred
                    zones: Preferred
                pod:
                  description: What else the pods are to have.
                  type: object
                  properties:
                    labels:
                      description: Labels beside those of the operator.
                      type: object
                      additionalProperties:
                        type: string
                    annotations:
                      description: Annotations beside those of the operator.
                      type: object
                      additionalProperties:
                        type: string
                    nodeSelector:
                      description: As in a pod.
                      type: object
                      additionalProperties:
                        type: string
                    tolerations:
                      description: As in a pod.
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      maxItems: 64
                    affinity:
                      description: As in a pod; replaces the operator's own.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    priorityClassName:
                      description: As in a pod.
                      type: string
                    runtimeClassName:
                      description: As in a pod.
                      type: string
                    serviceAccountName:
                      description: "As in a pod; replicas never call the Kubernetes API. Default: one is made."
                      type: string
                    terminationGracePeriodSeconds:
                      description: Time from a stop's beginning to the kill, seconds, at least drainSeconds + 10. Default 60.
                      type: integer
                      format: int32
                      default: 60
                      minimum: 10
                      maximum: 3600
                    drainSeconds:
                      description: How long a stopping replica goes on answering, for balancers to notice, seconds, 0 to 600.
                        Default 5.
                      type: integer
                      format: int32
                      default: 5
                      minimum: 0
                      maximum: 600
                  default:
                    terminationGracePeriodSeconds: 60
                    drainSeconds: 5
                  x-kubernetes-validations:
                    - rule: self.terminationGracePeriodSeconds >= self.drainSeconds + 10
                      message: spec.pod.terminationGracePeriodSeconds must be at least spec.pod.drainSeconds and 10
                      fieldPath: .terminationGracePeriodSeconds
                paused:
                  description: The operator changes nothing but status. Default false.
                  type: boolean
                  default: false
                hibernated:
                  description: All pods are stopped, all volumes stay. Default false.
                  type: boolean
                  default: false
                rollout:
                  description: How new versions and changed pods come in.
                  type: object
                  properties:
                    surge:
                      description: While pods are replaced, one more replica serves. Default false.
                      type: boolean
                      default: false
                    settleSeconds:
                      description: How long a new pod must have been ready before the next one goes, seconds, 0 to 3600. Default 5.
                      type: integer
                      format: int32
                      default: 5
                      minimum: 0
                      maximum: 3600
                  default:
                    surge: false
                    settleSeconds: 5
                replaceAfterSeconds:
                  description: How long a replica may be silent before it is replaced in place with an empty volume, seconds, 30
                    to 86400. Default 300.
                  type: integer
                  format: int32
                  default: 300
                  minimum: 30
                  maximum: 86400
                restoreFrom:
                  description: A backup that the new cluster begins with; looked at only before birth, and fixed from then on.
                  type: object
                  properties:
                    backup:
                      description: A TrackerBackup of the same namespace; its last good file is taken, or `file`.
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    claimName:
                      description: A claim with snapshot files, instead of `backup`.
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    file:
                      description: "Path of the file in the volume. Default: the newest."
                      type: string
                      maxLength: 1024
                  x-kubernetes-validations:
                    - rule: has(self.backup) != has(self.claimName)
                      message: spec.restoreFrom needs either backup or claimName
              default:
                replicas: 3
                maxVoters: 5
                image:
                  pullPolicy: IfNotPresent
                storage:
                  size: 2Gi
                  retention: Retain
                services:
                  udp:
                    type: LoadBalancer
                    externalTrafficPolicy: Local
                    port: 6969
                  http:
                    type: LoadBalancer
                    externalTrafficPolicy: Local
                    port: 8168
                hostNetwork: false
                multicast:
                  enabled: false
                  group: 239.192.69.69:5556
                consistency: committed
                keepalive: 1s
                missed: 2
                memory: 512Mi
                allowPrivate: auto
                preferHighest: false
                purgeOnDelete: false
                topologySpread:
                  nodes: Preferred
                  zones: Preferred
                pod:
                  terminationGracePeriodSeconds: 60
                  drainSeconds: 5
                paused: false
                hibernated: false
                rollout:
                  surge: false
                  settleSeconds: 5
                replaceAfterSeconds: 300
              x-kubernetes-validations:
                - rule: "!has(self.tolerateFailures) || (has(self.autoscaling) ? self.autoscaling.min : self.replicas) >= 2 *
                    self.tolerateFailures + 1"
                  message: "spec.replicas (with autoscaling: spec.autoscaling.min) must be at least twice spec.tolerateFailures
                    and one"
                  fieldPath: .tolerateFailures
                - rule: "!has(self.tolerateFailures) || self.maxVoters >= 2 * self.tolerateFailures + 1"
                  message: spec.maxVoters must be at least twice spec.tolerateFailures and one
                  fieldPath: .maxVoters
                - rule: "!self.hostNetwork || self.topologySpread.nodes != 'Off'"
                  message: "spec.topologySpread.nodes cannot be Off with spec.hostNetwork: two replicas need the same ports"
                  fieldPath: .topologySpread.nodes
                - rule: self.hostNetwork || !has(self.xdp) || !has(self.xdp.interface)
                  message: "spec.xdp.interface needs spec.hostNetwork: what reaches a pod's own network has passed the node's
                    stack already"
                  fieldPath: .xdp.interface
                - rule: "!self.multicast.enabled || self.topologySpread.nodes != 'Off'"
                  message: "spec.topologySpread.nodes cannot be Off with spec.multicast: two replicas need the same ports"
                  fieldPath: .topologySpread.nodes
                - rule: "!has(self.tls) || !has(self.tls.secretName) || !has(self.replicaTls) ||
                    !has(self.replicaTls.secretName) || self.tls.secretName != self.replicaTls.secretName"
                  message: "spec.replicaTls.secretName must be another Secret than that of spec.tls: whoever has a certificate
                    for clients would be a replica"
                  fieldPath: .replicaTls.secretName
            status:
              description: The cluster as the operator saw it last.
              type: object
              properties:
                observedGeneration:
                  description: The generation of the resource that this was written for.
                  type: integer
                  format: int64
                conditions:
                  description: How it stands, each with a reason and a sentence.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
                  items:
                    type: object
                    required:
                      - type
                      - reason
                      - message
                      - lastTransitionTime
                      - observedGeneration
                    properties:
                      type:
                        description: Of which kind it is.
                        type: string
                      status:
                        description: True, False or Unknown.
                        type: string
                        enum:
                          - "True"
                          - "False"
                          - Unknown
                      reason:
                        description: One word, for programs.
                        type: string
                      message:
                        description: A sentence, for people.
                        type: string
                      lastTransitionTime:
                        description: "RFC 3339: when `status` last changed."
                        type: string
                      observedGeneration:
                        description: The generation of the resource that this was written for.
                        type: integer
                        format: int64
                clusterID:
                  description: 32 hexadecimal digits; written once at birth. As long as it stands no pod can create a cluster.
                  type: string
                leader:
                  description: "The pod that leads; absent: none known."
                  type: string
                term:
                  description: "Raft term: how many elections there were."
                  type: integer
                  format: int64
                replicas:
                  description: Pods that are there, for the scale subresource.
                  type: integer
                  format: int64
                readyReplicas:
                  description: Pods that answer clients.
                  type: integer
                  format: int64
                voters:
                  description: Members that vote; a majority of them must be there.
                  type: integer
                  format: int64
                wishedReplicas:
                  description: Replicas that are aimed at now; with autoscaling the operator's own choice.
                  type: integer
                  format: int64
                selector:
                  description: Label selector of the pods, for the scale subresource.
                  type: string
                announcesPerSecond:
                  description: Announces that all replicas answer a second, of late.
                  type: number
                torrents:
                  description: Torrents in the swarm table.
                  type: integer
                  format: int64
                peers:
                  description: Peers in the swarm table.
                  type: integer
                  format: int64
                version:
                  description: Oldest version that runs.
                  type: string
                members:
                  description: Each member, as Raft knows it.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - name
                  items:
                    type: object
                    required:
                      - name
                      - role
                      - ready
                    properties:
                      name:
                        description: Of pod and member alike.
                        type: string
                      id:
                        description: "Raft ID, decimal: it does not fit a float in every language."
                        type: string
                      role:
                        description: What it is in the Raft group.
                        type: string
                        enum:
                          - Leader
                          - Voter
                          - Learner
                          - Joining
                          - Removed
                          - Silent
                          - Stopped
                      ready:
                        description: Whether it answers clients.
                        type: boolean
                      lag:
                        description: "Entries that it lacks; absent: not known."
                        type: integer
                        format: int64
                      version:
                        description: Version that it runs.
                        type: string
                      node:
                        description: Node of the pod.
                        type: string
                      silentSince:
                        description: Since when neither the operator nor the leader has heard of it, RFC 3339.
                        type: string
                      detail:
                        description: Why it is not as it should be.
                        type: string
                lastStep:
                  description: What the operator did last, and why.
                  type: object
                  required:
                    - kind
                    - reason
                    - message
                    - fingerprint
                    - count
                    - at
                  properties:
                    kind:
                      description: Kind of the step.
                      type: string
                    reason:
                      description: One word, for programs.
                      type: string
                    message:
                      description: A sentence, for people.
                      type: string
                    fingerprint:
                      description: Hash of the step and of what was observed when it was chosen.
                      type: string
                    count:
                      description: How often it was chosen in a row without any change that could be seen.
                      type: integer
                      format: int64
                    at:
                      description: RFC 3339.
                      type: string
                autoscaling:
                  description: What the load said lately.
                  type: object
                  properties:
                    highSince:
                      description: "Since when the load has been high or low, RFC 3339; absent: it is neither."
                      type: string
                    lowSince:
                      description: "Since when the load has been low, RFC 3339; absent: it is not."
                      type: string
                    lastChange:
                      description: When the number of replicas was last changed by load, RFC 3339.
                      type: string
                networkKey:
                  description: How far a rotation of the network key is.
                  type: object
                  properties:
                    rotation:
                      description: Value of the annotation that was carried out last, or is being.
                      type: string
                    phase:
                      description: How far it is.
                      type: string
                      enum:
                        - Adding
                        - Swapping
                        - Dropping
                        - Done
                recovery:
                  description: How far a guided recovery is.
                  type: object
                  required:
                    - phase
                    - accepted
                    - size
                    - message
                  properties:
                    phase:
                      description: How far it is.
                      type: string
                      enum:
                        - Stopping
                        - Rewriting
                        - Wiping
                        - Starting
                        - Done
                        - Refused
                    accepted:
                      description: Value of the annotation.
                      type: string
                    survivor:
                      description: "Ordinal of the replica that the cluster goes on from; absent: nobody has any data, an empty
                        cluster is born."
                      type: integer
                      format: int64
                    size:
                      description: Pods before.
                      type: integer
                      format: int64
                    message:
                      description: A sentence, for people.
                      type: string
                surge:
                  description: One more replica than wished serves until a rollout is over.
                  type: boolean
                waiting:
                  description: "What is waited for, and since when: the same for long is Stalled."
                  type: object
                  required:
                    - reason
                    - since
                  properties:
                    reason:
                      description: One word, for programs.
                      type: string
                    since:
                      description: Since when, RFC 3339.
                      type: string
          x-kubernetes-validations:
            - rule: self.metadata.name.size() <= 50
              message: metadata.name must have at most 50 characters
            - rule: self.metadata.name.matches('^[a-z]([a-z0-9-]*[a-z0-9])?$')
              message: metadata.name must be lower-case letters, digits and hyphens, and begin with a letter
            - rule: "!(has(oldSelf.status) && has(oldSelf.status.clusterID)) ||
                quantity(self.spec.memory).compareTo(quantity(oldSelf.spec.memory)) == 0"
              message: "spec.memory is fixed at the birth of the cluster: back up, and restore into a new one"
              fieldPath: .spec.memory
            - rule: "!(has(oldSelf.status) && has(oldSelf.status.clusterID)) || (has(self.spec.restoreFrom) ==
                has(oldSelf.spec.restoreFrom) && (!has(self.spec.restoreFrom) || self.spec.restoreFrom ==
                oldSelf.spec.restoreFrom))"
              message: spec.restoreFrom is fixed at the birth of the cluster
              fieldPath: .spec.restoreFrom
