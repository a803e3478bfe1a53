# Loads a tracker with k6 on Kubernetes, by k6-operator: kubectl apply -f testrun.yaml
# A container of ours beside k6 speaks UDP for its scripts, and brings them along. Another scenario, target or rate:
# localFile, TARGET, SECONDS and RATE. docs/performance/k6.md tells what they mean.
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
        value: udp://skep-udp.skep-system:6969/announce
      - name: SECONDS
        value: "60"
      - name: RATE
        value: "2000"
    # One user for all containers: the address of the bridge is for nobody else.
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
        image: registry.example/skep:0.4.0
        args: [bench, bridge, --scripts=/k6, --file=/k6/bridge, --port=6970]
        volumeMounts:
          - name: k6
            mountPath: /k6
      # Runs as long as k6 does.
      - name: bridge
        image: registry.example/skep:0.4.0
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
