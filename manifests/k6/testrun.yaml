# Load-tests a tracker on Kubernetes with k6-operator. Apply it in the namespace of the cluster `skep`, with your image:
#   sed 's#registry.example#YOUR-REGISTRY#' manifests/k6/testrun.yaml | kubectl -n skep apply -f -
# Skep containers provide the scripts and a bridge that sends their UDP requests. To change the scenario, target, duration or
# rate, edit localFile, TARGET, SECONDS and RATE. See docs/performance/k6.md.
apiVersion: k6.io/v1alpha1
kind: TestRun
metadata:
  name: skep-steady
spec:
  parallelism: 1
  script:
    localFile: /k6/scenarios/steady.ts
  runner:
    image: grafana/k6:1.8.1
    env:
      - name: BRIDGE
        value: /k6/bridge
      - name: TARGET
        # The Service CLUSTER-udp. For the cluster in manifests/samples, it is tracker-udp.
        value: udp://skep-udp:6969/announce
      - name: SECONDS
        value: "60"
      - name: RATE
        value: "2000"
    # All containers run as one user, because only the owner can read the bridge's address file.
    securityContext:
      runAsNonRoot: true
      runAsUser: 10001
      runAsGroup: 10001
      fsGroup: 10001
      seccompProfile:
        type: RuntimeDefault
    containerSecurityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop: [ALL]
    initContainers:
      - name: scripts
        image: registry.example/skep:0.11.0
        args: [bench, bridge, --scripts=/k6, --file=/k6/bridge, --port=6970]
        volumeMounts:
          - name: k6
            mountPath: /k6
      # Sidecar that runs until k6 exits.
      - name: bridge
        image: registry.example/skep:0.11.0
        restartPolicy: Always
        args: [bench, bridge, --file=/k6/bridge, --i-own-this-tracker]
        volumeMounts:
          - name: k6
            mountPath: /k6
    volumeMounts:
      - name: k6
        mountPath: /k6
    volumes:
      - name: k6
        emptyDir: {}
