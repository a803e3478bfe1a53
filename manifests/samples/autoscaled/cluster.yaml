# Generated: npm run generate -- manifests
apiVersion: skep.dev/v1alpha1
kind: TrackerCluster
metadata:
  name: tracker
spec:
  replicas: 5
  maxVoters: 5
  tolerateFailures: 2
  memory: 2Gi
  storage:
    size: 10Gi
  autoscaling:
    min: 5
    max: 12
  resources:
    requests:
      cpu: "1"
