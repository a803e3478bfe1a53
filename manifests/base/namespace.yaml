# Generated: npm run generate -- manifests
apiVersion: v1
kind: Namespace
metadata:
  name: skep-system
  labels:
    app.kubernetes.io/part-of: skep
    pod-security.kubernetes.io/enforce: restricted
