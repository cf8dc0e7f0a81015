name: Something is missing
description: A protocol that does not fit, a task without a page, or a page that you did not understand.
labels: [enhancement]
body:
  - type: textarea
    id: task
    attributes:
      label: What do you want to do?
      description: For a protocol, name its paper.
    validations:
      required: true
  - type: textarea
    id: tried
    attributes:
      label: What have you tried, and where did you get stuck?
