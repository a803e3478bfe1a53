# Generated: npm run manifests
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: trackerbackups.skep.dev
  labels:
    app.kubernetes.io/name: skep
spec:
  group: skep.dev
  scope: Namespaced
  names:
    kind: TrackerBackup
    listKind: TrackerBackupList
    plural: trackerbackups
    singular: trackerbackup
    shortNames:
      - tb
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
        - name: Schedule
          type: string
          jsonPath: .spec.schedule
          description: Cron, in UTC
        - name: Last good
          type: date
          jsonPath: .status.lastSuccess
          description: When the last backup was whole
        - name: File
          type: string
          jsonPath: .status.lastFile
          description: The last good file
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Since it was made
      subresources:
        status: {}
      schema:
        openAPIV3Schema:
          description: "Snapshots of a cluster on a volume: one, or again and again."
          type: object
          required:
            - spec
          properties:
            apiVersion:
              type: string
              description: Version of the schema of this object.
            kind:
              type: string
              description: Always TrackerBackup.
            metadata:
              type: object
            spec:
              description: What is backed up, when, and where to.
              type: object
              required:
                - clusterName
              properties:
                clusterName:
                  description: Name of a TrackerCluster in the same namespace. Immutable.
                  type: string
                  pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                  maxLength: 253
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: spec.clusterName is fixed
                schedule:
                  description: Backup schedule in cron format, in UTC. If unset, one backup is taken immediately.
                  type: string
                  minLength: 9
                  maxLength: 100
                suspend:
                  description: No new backups for now. Default false.
                  type: boolean
                  default: false
                keep:
                  description: Number of backup files to keep, from 1 to 1000. Older files are deleted after a successful
                    backup. Defaults to 7.
                  type: integer
                  format: int32
                  default: 7
                  minimum: 1
                  maximum: 1000
                storage:
                  description: Where the files go.
                  type: object
                  properties:
                    claimName:
                      description: Name of an existing PersistentVolumeClaim. If unset, the operator creates the claim
                        <name>-backup.
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                    size:
                      description: Size of the claim that the operator creates. Defaults to 10Gi.
                      type: string
                      default: 10Gi
                      pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$
                      maxLength: 32
                    className:
                      description: "StorageClass of the claim that is made. Default: the Kubernetes cluster's default class."
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$
                      maxLength: 253
                  default:
                    size: 10Gi
            status:
              description: What has been backed up.
              type: object
              properties:
                observedGeneration:
                  description: The generation of the resource that this was written for.
                  type: integer
                  format: int64
                lastSuccess:
                  description: When the last backup was whole, RFC 3339.
                  type: string
                lastFile:
                  description: The file of the last good backup.
                  type: string
                lastBytes:
                  description: Its size, bytes.
                  type: integer
                  format: int64
                lastFailure:
                  description: "Why the last attempt failed; absent: it did not."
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
