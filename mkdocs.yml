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
  - Getting started:
      - Quick start: quickstart.md
      - Deployment: deploy.md
  - How-to:
      - Operations: operations.md
      - Monitoring: monitoring.md
      - A full store: quota.md
      - History and undo: history.md
      - Backup and restore: backups.md
      - Upgrade and rollback: upgrade.md
      - A standby: standby.md
      - Going back to etcd: hand-back.md
      - Migration: migration.md
      - Kubernetes: kubernetes.md
      - The Helm chart: helm.md
      - Undo in Kubernetes: kubernetes-undo.md
      - The v2 gateway: gateway.md
      - Reverse proxies: proxies.md
      - The web UI: ui.md
      - Python client: python-client.md
      - Embedding and pytest: embedding.md
  - Troubleshooting: troubleshooting.md
  - Reference:
      - Configuration: configuration.md
      - Faults of earlier releases: known-faults.md
      - What it survives: survival.md
      - Limits: limits.md
      - Sizing: sizing.md
      - Security: security.md
      - Networking: networking.md
      - Slow disks: slow-disks.md
      - Compatibility with etcd: compatibility.md
      - The APIs: api.md
      - HTTP servers and aiohttp: http-servers.md
      - Command-line tools: tools.md
      - Metrics: metrics.md
      - Benchmarks: benchmarks.md
      - All benchmark results: benchmarks/report.md
      - Python classes: reference.md
      - Features in detail:
          - Members and recovery: members-reference.md
          - Checks, reports and probes: monitoring-reference.md
          - Backups: backups-reference.md
          - The standby: standby-reference.md
          - Versions before 0.11: upgrade-reference.md
          - Imports: migration-reference.md
          - Kubernetes: kubernetes-reference.md
          - The Helm chart: helm-reference.md
          - Embedded servers: embedding-reference.md
  - Internals:
      - Architecture: internals/architecture.md
      - A tour of the Raft code: internals/raft-tour.md
      - Storage and the v3 store: internals/v3-store.md
      - The decision at a start: internals/start.md
      - Fairness: internals/fairness.md
      - Recovery from a full store: internals/quota.md
      - The standby: internals/standby.md
      - Continuous backup: internals/continuous-backup.md
      - The web UI's endpoints: internals/web-ui.md
      - Departures from Raft.v: internals/raft.md
      - Verification: internals/verification.md
      - The cost of a request: internals/request-cost.md
      - Dependencies: internals/dependencies.md
      - The v3 contract: internals/etcd-v3-contract.md
      - The 3.5–3.7 contract: internals/etcd-today-contract.md
      - The v2 contract: internals/etcd-v2-contract.md
      - vard's wire protocol: internals/vard-protocol.md
