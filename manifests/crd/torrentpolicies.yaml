# Generated: npm run generate -- manifests
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: torrentpolicies.skep.dev
  labels:
    app.kubernetes.io/name: skep
spec:
  group: skep.dev
  scope: Namespaced
  names:
    kind: TorrentPolicy
    listKind: TorrentPolicyList
    plural: torrentpolicies
    singular: torrentpolicy
    shortNames:
      - tp
    categories:
      - skep
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - name: Cluster
          type: string
          jsonPath: .spec.clusterName
          description: The TrackerCluster
        - name: List
          type: string
          jsonPath: .spec.list
          description: Allow or Deny
        - name: Entries
          type: integer
          jsonPath: .status.entries
          description: Torrents in the list
        - name: Applied
          type: string
          jsonPath: .status.appliedReplicas
          description: Replicas that have applied the list
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Time since creation
      subresources:
        status: {}
      schema:
        openAPIV3Schema:
          description: An allow list or deny list of torrents that the operator applies to every replica of a
            TrackerCluster.
          type: object
          required:
            - spec
          properties:
            apiVersion:
              type: string
              description: Version of the schema of this object.
            kind:
              type: string
              description: Always TorrentPolicy.
            metadata:
              type: object
            spec:
              description: Desired contents of the list.
              type: object
              required:
                - clusterName
                - list
              properties:
                clusterName:
                  description: Name of a TrackerCluster in the same namespace. Immutable.
                  type: string
                  pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                  maxLength: 253
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: spec.clusterName is immutable
                list:
                  description: "List type: Allow (only the listed torrents are tracked) or Deny (the listed torrents are
                    rejected). A cluster can have one policy of each type. Immutable."
                  type: string
                  enum:
                    - Allow
                    - Deny
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: spec.list is immutable
                infoHashes:
                  description: Info hashes in hexadecimal or base32, or magnet links. At most 10000 entries. They are combined
                    with those from infoHashesFrom.
                  type: array
                  items:
                    type: string
                    minLength: 32
                    maxLength: 4096
                  x-kubernetes-list-type: atomic
                  maxItems: 10000
                infoHashesFrom:
                  description: A ConfigMap in the same namespace whose values list info hashes, one per line.
                  type: object
                  required:
                    - configMapName
                  properties:
                    configMapName:
                      description: Name of the ConfigMap.
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    key:
                      description: Entry of the ConfigMap to read. Defaults to all entries.
                      type: string
                      maxLength: 253
              x-kubernetes-validations:
                - rule: has(self.infoHashes) || has(self.infoHashesFrom)
                  message: "spec requires infoHashes or infoHashesFrom; use infoHashes: [] for an empty list"
            status:
              description: Most recently observed state of the list.
              type: object
              properties:
                observedGeneration:
                  description: The metadata.generation that this status is based on. It is -1 until an operator has reconciled
                    the resource.
                  type: integer
                  format: int64
                entries:
                  description: Number of torrents in the list.
                  type: integer
                  format: int64
                revision:
                  description: Revision that the cluster assigned to the list.
                  type: integer
                  format: int64
                appliedReplicas:
                  description: Number of replicas that have applied the list, such as "3 of 3".
                  type: string
                conditions:
                  description: Current conditions of the resource.
                  type: array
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
                        description: Type of the condition.
                        type: string
                      status:
                        description: True, False or Unknown.
                        type: string
                        enum:
                          - "True"
                          - "False"
                          - Unknown
                      reason:
                        description: Machine-readable reason for the condition, in CamelCase.
                        type: string
                      message:
                        description: Human-readable details about the condition.
                        type: string
                      lastTransitionTime:
                        description: Time at which the condition's status last changed, in RFC 3339 format.
                        type: string
                      observedGeneration:
                        description: The metadata.generation that this status is based on.
                        type: integer
                        format: int64
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
              default:
                observedGeneration: -1
