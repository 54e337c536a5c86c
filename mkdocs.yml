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

# Each section is a folder of docs/.
nav:
  - Home: index.md
  - Getting started:
      - Quick start: start/quickstart.md
      - Deployment: start/deploy.md
  - Guides:
      - Operations: guides/operations.md
      - Troubleshooting: guides/troubleshooting.md
      - The Helm chart: guides/helm.md
      - The v2 gateway: guides/gateway.md
      - Monitoring: guides/monitoring.md
      - The web UI: guides/ui.md
      - A full store: guides/quota.md
      - History and undo: guides/history.md
      - The log and the keys as tables: guides/inspect.md
      - Backup and restore: guides/backups.md
      - Upgrade and rollback: guides/upgrade.md
      - Networking: guides/networking.md
      - Migration: guides/migration.md
      - A standby: guides/standby.md
      - Going back to etcd: guides/hand-back.md
      - Kubernetes: guides/kubernetes.md
      - Undo in Kubernetes: guides/kubernetes-undo.md
      - curl and shell scripts: guides/shell.md
      - Python client: guides/python-client.md
      - Embedding and pytest: guides/embedding.md
  - Reference:
      - The v2 keys API: reference/v2-keys.md
      - The APIs: reference/api.md
      - Configuration: reference/configuration.md
      - Command-line tools: reference/tools.md
      - What it survives: reference/survival.md
      - Limits: reference/limits.md
      - Sizing: reference/sizing.md
      - Security: reference/security.md
      - Slow disks: reference/slow-disks.md
      - Compatibility with etcd: reference/compatibility.md
      - What is stable: reference/stability.md
      - The aiohttp application: reference/http-servers.md
      - Metrics: reference/metrics.md
      - Python classes: reference/python-classes.md
  - Benchmarks:
      - Main results: benchmarks/results.md
      - All results: benchmarks/report.md
      - Method: benchmarks/method.md
  - Internals:
      - Architecture: internals/architecture.md
      - A tour of the Raft code: internals/raft-tour.md
      - Storage and the v3 store: internals/v3-store.md
      - The decision at a start: internals/start.md
      - Membership and repairs: internals/membership.md
      - The choice of the leader: internals/leadership.md
      - Fairness: internals/fairness.md
      - Recovery from a full store: internals/quota.md
      - The standby: internals/standby.md
      - Backups: internals/backups.md
      - The web UI's endpoints: internals/web-ui.md
      - Departures from Raft.v: internals/raft.md
      - Verification: internals/verification.md
      - The cost of a request: internals/request-cost.md
      - Dependencies: internals/dependencies.md
      - Details of security: internals/security.md
      - Details of the commands: internals/commands.md
      - Protocol limits: internals/protocol-limits.md
      - Minor differences from etcd: internals/minor-differences.md
      - The v3 contract: internals/etcd-v3-contract.md
      - The 3.5–3.7 contract: internals/etcd-today-contract.md
      - The v2 contract: internals/etcd-v2-contract.md
      - vard's wire protocol: internals/vard-protocol.md
