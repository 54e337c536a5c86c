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
  - Quick start: five-minutes.md
  - User guide:
      - Common tasks: jobs.md
      - vardctl: vardctl.md
      - Python client for v2: client.md
      - Python client for v3: client-v3.md
      - Python client reference: reference.md
      - Embedding and pytest: embedding.md
      - The v2 API by example: api.md
      - The v3 API by example: v3.md
      - Compatibility with etcd: compatibility.md
      - The v2 contract: internals/etcd-v2-contract.md
      - The v3 contract: internals/etcd-v3-contract.md
      - The contract of etcd 3.5 to 3.7: internals/etcd-today-contract.md
      - vard's wire protocol: vard-protocol.md
  - Administration:
      - Installing and running: running.md
      - Kubernetes: kubernetes.md
      - Configuration reference: configuration.md
      - Addresses and reverse proxies: networking.md
      - Migrating from etcd and back: moving.md
      - The v2 gateway: gateway.md
      - A local development cluster: dev.md
      - HTTP servers and aiohttp: http-servers.md
      - The web UI: ui.md
      - Operations: operations.md
      - Monitoring: monitoring.md
      - Metrics reference: metrics.md
      - Runbooks: runbooks.md
      - Security: security.md
      - Benchmarks: benchmarks.md
      - FAQ: faq.md
  - Internals:
      - Architecture: internals/architecture.md
      - A tour of the Raft code: internals/raft-tour.md
      - Storage and the v3 store: internals/v3-store.md
      - Departures from Raft.v: internals/raft.md
      - Verification: internals/verification.md
      - Dependencies: internals/dependencies.md
