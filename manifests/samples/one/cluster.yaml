# Generated: npm run generate -- manifests
apiVersion: skep.dev/v1alpha1
kind: TrackerCluster
metadata:
  name: tracker
spec:
  replicas: 1
  memory: 128Mi
  storage:
    size: 1Gi
