# Builds the documentation site for each pull request, and publishes it from main.
name: Site
on:
  push:
    branches: [main]
  pull_request:
    paths: ["docs/**", "*.md"]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - uses: actions/setup-node@53b83947a5a98c8d113130e565377fae1a50d02f # v6.3.0
        with:
          node-version: 24
      # A project site lives below the repository's name.
      - run: make site SITE_BASE="/${GITHUB_REPOSITORY#*/}/"
      - uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        if: github.event_name == 'push'
        with:
          path: dist/site
  publish:
    # To turn it on, choose the source "GitHub Actions" in the repository's settings, under Pages.
    if: github.event_name == 'push' && github.event.repository.has_pages
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5
