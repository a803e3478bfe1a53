# Generated: npm run generate -- manifests
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - trackerclusters.yaml
  - torrentpolicies.yaml
  - trackerbackups.yaml
  - torrents.yaml
