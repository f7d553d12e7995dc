# maxBytes must be a number of bytes or a quantity
apiVersion: ringkv.dev/v1
kind: KvCluster
metadata:
  name: demo
spec:
  limits:
    databases:
      - {database: 0, maxBytes: 1Mi}
      - {database: 1, maxBytes: 1Mi}
      - {database: 2, maxBytes: 1Mi}
      - {database: 3, maxBytes: 1Mi}
      - {database: 4, maxBytes: 1Mi}
      - {database: 5, maxBytes: 1Mi}
      - {database: 6, maxBytes: 1Mi}
      - {database: 7, maxBytes: 1Mi}
      - {database: 8, maxBytes: 1Mi}
      - {database: 9, maxBytes: 1Mi}
      - {database: 10, maxBytes: 1Mi}
      - {database: 11, maxBytes: 1Mi}
      - {database: 12, maxBytes: 1Mi}
      - {database: 13, maxBytes: 1Mi}
      - {database: 14, maxBytes: 1Mi}
      - {database: 15, maxBytes: 1M}
