name: Feature request
description: Ask for a command, a setting or support for an application.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Describe the application or task, and what prevents it today.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: What would help?
      description: Mention any workaround that you have tried, and how other systems solve this.
