# Generated: npm run manifests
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
        - name: In force
          type: string
          jsonPath: .status.inForce
          description: On how many replicas
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Since it was made
      subresources:
        status: {}
      schema:
        openAPIV3Schema:
          description: "Lists of torrents kept in Git: allowed or denied, in force on each replica."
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
              description: The list as it should be.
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
                      message: spec.clusterName is fixed
                list:
                  description: "List type: Allow (only the listed torrents are tracked) or Deny (the listed torrents are
                    rejected). A cluster can have one policy of each type. Immutable."
                  type: string
                  enum:
                    - Allow
                    - Deny
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: spec.list is fixed
                infoHashes:
                  description: Info hashes in hexadecimal or base32, or magnet links. At most 10000 entries. They are combined
                    with those from infoHashesFrom.
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                    minLength: 32
                    maxLength: 4096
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
                      description: "Only this entry. Default: all."
                      type: string
                      maxLength: 253
              x-kubernetes-validations:
                - rule: has(self.infoHashes) || has(self.infoHashesFrom)
                  message: "spec needs infoHashes or infoHashesFrom; infoHashes: [] is an empty list"
            status:
              description: The list as the replicas have it.
              type: object
              properties:
                observedGeneration:
                  description: The generation of the resource that this was written for.
                  type: integer
                  format: int64
                entries:
                  description: Torrents in the list.
                  type: integer
                  format: int64
                revision:
                  description: Revision that the cluster gave to the list.
                  type: integer
                  format: int64
                inForce:
                  description: On how many replicas the list is in force, such as "3 of 3".
                  type: string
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
                        description: Machine-readable reason for the condition, in CamelCase.
                        type: string
                      message:
                        description: Human-readable details about the condition.
                        type: string
                      lastTransitionTime:
                        description: Time at which the condition's status last changed, in RFC 3339 format.
                        type: string
                      observedGeneration:
                        description: The generation of the resource that this was written for.
                        type: integer
                        format: int64
