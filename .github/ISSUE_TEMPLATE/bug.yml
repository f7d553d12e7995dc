name: Bug report
description: Report wrong behaviour or a mistake in the manual. For a vulnerability, follow SECURITY.md instead.
labels: [bug]
body:
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Quote any error in full. If Redis behaves differently, give its version and its reply.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: Include the options of `ringkv local` or the KvCluster, and name your client library.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `ringkv --version`, and the Kubernetes version if you use the operator.
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Status and logs
      description: >-
        Attach the archive from `kubectl ringkv report`, or the logs and the output of `ringkv status`.
        Issues are public, so check them for confidential names and data first.
