# Generated: npm run generate -- manifests
apiVersion: skep.dev/v1alpha1
kind: TrackerCluster
metadata:
  name: tracker
spec:
  replicas: 3
  tolerateFailures: 1
  topologySpread:
    nodes: Required
  rollout:
    surge: true
