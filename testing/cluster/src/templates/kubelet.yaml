apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  anonymous: { enabled: false }
  webhook: { enabled: true }
  x509: { clientCAFile: "${CA}" }
authorization: { mode: Webhook }
containerRuntimeEndpoint: "unix://${SOCKET}"
cgroupDriver: cgroupfs
cgroupRoot: "/${NAMESPACE}"
failCgroupV1: false
failSwapOn: false
podCIDR: "${POD_SUBNET}"
podLogsDir: "${NODE}/logs"
volumePluginDir: "${NODE}/plugins"
resolvConf: ""
nodeStatusUpdateFrequency: 4s
# A nearly full disk must not trigger image garbage collection or evict pods during tests.
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
evictionHard:
  imagefs.available: 0%
  memory.available: 50Mi
  nodefs.available: 0%
  nodefs.inodesFree: 0%
