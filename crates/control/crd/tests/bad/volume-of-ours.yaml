# the volume names data, internal, auth
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: demo
spec:
  router:
    volumes:
      - name: internal
        emptyDir: {}
