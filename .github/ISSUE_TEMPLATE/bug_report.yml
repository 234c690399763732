name: Bug report
description: Report something that does not work as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >
        Please report vulnerabilities privately, as the
        [security policy](https://github.com/holdfast-io/holdfast/blob/main/SECURITY.md) describes.
        If your cluster is failing right now, start with the
        [runbooks](https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md).
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we reproduce it?
      description: List the smallest set of steps that you know of, ideally starting from `holdfast dev`.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: Paste the output of `holdfast version`.
    validations:
      required: true
  - type: input
    id: environment
    attributes:
      label: Environment
      description: Tell us the operating system, how you run the cluster, and which client you use.
      placeholder: Debian 12, three nodes under systemd, go-redis 9
  - type: textarea
    id: status
    attributes:
      label: Output of holdfast status
      render: text
  - type: textarea
    id: logs
    attributes:
      label: Logs and diagnostics
      description: >
        Attach the logs of the affected processes and, if you can, the archive from `holdfast debug`.
        The archive contains addresses, paths, and user and role names, but no keys, values or tokens.
