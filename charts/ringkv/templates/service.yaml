apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringkv.name" . }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
spec:
  ipFamilyPolicy: PreferDualStack
  # Keep scraping an operator that is not ready, because its metrics show why.
  publishNotReadyAddresses: true
  selector:
    {{- include "ringkv.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
