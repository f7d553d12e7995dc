# Security contexts, environment and volumes.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  pvcRetentionPolicy:
    whenReplaced: Retain
  node:
    securityContext: {}
    containerSecurityContext:
      runAsUser: 1000
    env:
      - name: RUST_LOG
        value: debug
    volumes:
      - name: scratch
        emptyDir: {}
    volumeMounts:
      - name: scratch
        mountPath: /tmp
