name: Something is wrong
description: Quorate does not do what its pages say. For a weakness that attackers could use, read SECURITY.md first.
labels: [bug]
body:
  - type: textarea
    id: what
    attributes:
      label: What did you do, what happened, and what did you expect?
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: What `npx quorate --version` and `node --version` print, and your system.
    validations:
      required: true
  - type: textarea
    id: repeat
    attributes:
      label: How can we repeat it?
      description: A link to the playground, or a test with its seed, is best.
  - type: textarea
    id: debug
    attributes:
      label: For a node that runs
      description: What `npx quorate debug PORT` prints. It has addresses and texts of errors, so read it first.
      render: text
