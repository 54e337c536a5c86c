# `make docs` builds the site into site/, strictly: every warning, such as a bad link, is an error.
site_name: vard_http
site_description: A key-value store that serves etcd's v2 and v3 APIs, with a Raft core modelled on Verdi Raft
docs_dir: docs
site_dir: site

theme:
  name: material
  font: false  # load no external resources
  features: [content.code.copy, navigation.footer, navigation.tabs, navigation.top, search.highlight, toc.follow]
  icon: {logo: material/database-sync}
  palette:
    - media: "(prefers-color-scheme)"
      primary: indigo
      toggle: {icon: material/brightness-auto, name: Switch to the light theme}
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-sunny, name: Switch to the dark theme}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-night, name: Use the system theme}

extra_css: [stylesheets/narrow.css]
extra:
  polyfills: [javascripts/iframe-worker.js]  # lets search work in pages opened from disk

plugins:
  - search
  - offline  # so that the built pages can be read, and searched, from disk

markdown_extensions:
  - attr_list
  - md_in_html
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight: {default_lang: console}
  - pymdownx.superfences
validation:
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

nav:
  - Home: index.md
  - Quick start: quickstart.md
  - Set up:
      - Deployment: deploy.md
      - Kubernetes: kubernetes.md
      - Sizing: sizing.md
      - Networking: networking.md
      - Security: security.md
      - Migration: migration.md
      - The v2 gateway: gateway.md
  - Operate:
      - Operations: operations.md
      - Backups: backups.md
      - A standby: standby.md
      - Upgrade and rollback: upgrade.md
      - Monitoring: monitoring.md
      - Command-line tools: tools.md
      - The web UI: ui.md
  - Develop:
      - The APIs: api.md
      - Python client: python-client.md
      - Embedding and pytest: embedding.md
      - HTTP servers and aiohttp: http-servers.md
  - Reference:
      - Configuration: configuration.md
      - Metrics: metrics.md
      - Limits: limits.md
      - Compatibility with etcd: compatibility.md
      - Python classes: reference.md
      - Benchmarks: benchmarks.md
  - Internals:
      - Architecture: internals/architecture.md
      - A tour of the Raft code: internals/raft-tour.md
      - Storage and the v3 store: internals/v3-store.md
      - The standby: internals/standby.md
      - Departures from Raft.v: internals/raft.md
      - Verification: internals/verification.md
      - Dependencies: internals/dependencies.md
      - The v3 contract: internals/etcd-v3-contract.md
      - The contract of etcd 3.5 to 3.7: internals/etcd-today-contract.md
      - The v2 contract: internals/etcd-v2-contract.md
      - vard's wire protocol: internals/vard-protocol.md
