# Generated: npm run generate -- manifests
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: skep-operator
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: skep-operator
  policyTypes:
    - Ingress
  ingress:
    - ports:
        - protocol: TCP
          port: 8080
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: skep-operator
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: skep-operator
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: skep-operator
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: skep-system-skep-operator
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
rules:
  - apiGroups:
      - skep.dev
    resources:
      - trackerclusters
      - torrentpolicies
      - trackerbackups
      - torrents
    verbs:
      - get
      - list
      - watch
  - apiGroups:
      - skep.dev
    resources:
      - trackerclusters
    verbs:
      - create
      - patch
  - apiGroups:
      - skep.dev
    resources:
      - trackerbackups
    verbs:
      - create
      - patch
      - delete
  - apiGroups:
      - skep.dev
    resources:
      - trackerclusters/status
      - torrentpolicies/status
      - trackerbackups/status
      - torrents/status
    verbs:
      - update
  - apiGroups:
      - apps
    resources:
      - statefulsets
    verbs:
      - get
      - list
      - watch
      - create
      - patch
      - delete
  - apiGroups:
      - ""
    resources:
      - configmaps
      - serviceaccounts
    verbs:
      - get
      - list
      - watch
      - create
      - patch
  - apiGroups:
      - ""
    resources:
      - services
    verbs:
      - get
      - list
      - watch
      - create
      - patch
      - delete
  - apiGroups:
      - ""
    resources:
      - secrets
    verbs:
      - create
  - apiGroups:
      - ""
    resources:
      - secrets
    verbs:
      - get
      - patch
  - apiGroups:
      - ""
    resources:
      - pods
    verbs:
      - get
      - list
      - watch
      - delete
  - apiGroups:
      - ""
    resources:
      - pods/eviction
    verbs:
      - create
  - apiGroups:
      - ""
    resources:
      - persistentvolumeclaims
    verbs:
      - get
      - list
      - watch
      - create
      - patch
      - delete
  - apiGroups:
      - discovery.k8s.io
    resources:
      - endpointslices
    verbs:
      - get
      - list
      - watch
  - apiGroups:
      - policy
    resources:
      - poddisruptionbudgets
    verbs:
      - get
      - list
      - watch
      - create
      - patch
  - apiGroups:
      - batch
    resources:
      - jobs
      - cronjobs
    verbs:
      - get
      - list
      - watch
      - create
      - patch
      - delete
  - apiGroups:
      - events.k8s.io
    resources:
      - events
    verbs:
      - list
      - create
      - patch
  - apiGroups:
      - coordination.k8s.io
    resources:
      - leases
    verbs:
      - get
  - apiGroups:
      - ""
    resources:
      - namespaces
    verbs:
      - get
  - apiGroups:
      - ""
    resources:
      - nodes
    verbs:
      - list
      - watch
  - apiGroups:
      - apps
    resources:
      - daemonsets
    verbs:
      - list
      - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: skep-system-skep-edit
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups:
      - skep.dev
    resources:
      - trackerclusters
      - trackerclusters/scale
      - torrentpolicies
      - trackerbackups
    verbs:
      - get
      - list
      - watch
      - create
      - update
      - patch
      - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: skep-system-skep-view
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups:
      - skep.dev
    resources:
      - trackerclusters
      - torrentpolicies
      - trackerbackups
      - torrents
    verbs:
      - get
      - list
      - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: skep-system-skep-operator
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: skep-system-skep-operator
subjects:
  - kind: ServiceAccount
    name: skep-operator
    namespace: skep-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: skep-operator-election
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
rules:
  - apiGroups:
      - coordination.k8s.io
    resources:
      - leases
    verbs:
      - create
  - apiGroups:
      - coordination.k8s.io
    resources:
      - leases
    resourceNames:
      - skep-operator
    verbs:
      - get
      - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: skep-operator-election
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: skep-operator-election
subjects:
  - kind: ServiceAccount
    name: skep-operator
    namespace: skep-system
---
apiVersion: v1
kind: Service
metadata:
  name: skep-operator-metrics
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: skep-operator
  ports:
    - name: metrics
      protocol: TCP
      port: 8080
      targetPort: metrics
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: skep-operator
  namespace: skep-system
  labels:
    app.kubernetes.io/name: skep-operator
    app.kubernetes.io/part-of: skep
    app.kubernetes.io/version: 0.11.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: skep-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: skep-operator
    spec:
      serviceAccountName: skep-operator
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: registry.example/skep:0.11.0
          imagePullPolicy: IfNotPresent
          args:
            - operator
            - --leader-elect=on
            - --lease=skep-operator
            - --metrics-port=8080
            - --image-repository=registry.example/skep
            - --image-pull-policy=IfNotPresent
            - --log-level=info
          ports:
            - name: metrics
              containerPort: 8080
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 160Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop:
                - ALL
          terminationMessagePolicy: FallbackToLogsOnError
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: skep-operator
