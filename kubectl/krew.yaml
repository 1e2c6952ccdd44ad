# `make release` replaces VERSION, HOMEPAGE, URL and SHA256. To install a release:
#   kubectl krew install --manifest-url=https://github.com/OWNER/REPOSITORY/releases/download/vVERSION/krew.yaml
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: metamaster
spec:
  version: vVERSION
  homepage: HOMEPAGE
  shortDescription: Show and control MetaMaster clusters
  description: |
    Shows the members of a MetaMaster cluster, what is wrong and what to do. Switches over, restarts,
    writes checkpoints, merges logs, and collects a report without secrets.
  caveats: |
    This plugin needs Node.js 20 or later.
  platforms:
    - selector:
        matchExpressions:
          - { key: os, operator: In, values: [linux, darwin] }
      uri: URL
      sha256: SHA256
      bin: kubectl-metamaster
