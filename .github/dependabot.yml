version: 2
updates:
  - package-ecosystem: npm
    directories: ["/", "/docs", "/.ci/newest-node"]
    schedule:
      interval: weekly
    groups:
      development:
        dependency-type: development
      production:
        dependency-type: production
        update-types: [minor, patch]
  - package-ecosystem: gomod
    directory: /e2e/cluster/programs
    schedule:
      interval: monthly
    groups:
      kubernetes:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
  - package-ecosystem: docker
    directory: /
    schedule:
      interval: monthly
