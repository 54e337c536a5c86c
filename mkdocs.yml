# `make docs` builds the site into site/, strictly: every warning, such as a bad link, is an error.
site_name: vard_http
site_description: A key-value server that speaks both APIs of etcd, on a Raft core after Verdi Raft
docs_dir: docs
site_dir: site

theme:
  name: material
  font: false  # nothing is loaded from elsewhere
  features: [content.code.copy, navigation.footer, navigation.tabs, navigation.top, search.highlight, toc.follow]
  icon: {logo: material/database-sync}
  palette:
    - media: "(prefers-color-scheme)"
      primary: indigo
      toggle: {icon: material/brightness-auto, name: Light colours}
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-sunny, name: Dark colours}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-night, name: The system's colours}

extra_css: [stylesheets/narrow.css]
extra:
  polyfills: [javascripts/iframe-worker.js]  # by which pages that are read from disk can search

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
  - Welcome: index.md
  - Five minutes: five-minutes.md
  - Using it:
      - Three everyday jobs: jobs.md
      - vardctl: vardctl.md
      - Python client for v2: client.md
      - Python client for v3: client-v3.md
      - Reference of the Python clients: reference.md
      - The v2 API by example: api.md
      - The v3 API by example: v3.md
      - Compatibility with etcd: compatibility.md
      - The contract of v2: etcd-v2-contract.md
      - The contract of v3: etcd-v3-contract.md
      - vard's wire protocol: vard-protocol.md
  - Running it:
      - Installing and running: running.md
      - Moving from etcd and back: moving.md
      - v2 clients on an etcd of v3: gateway.md
      - A cluster on your machine: dev.md
      - The page: ui.md
      - Operations: operations.md
      - Runbooks: runbooks.md
      - Security: security.md
      - Benchmarks: benchmarks.md
      - Raw figures: benchmarks/report.md
      - Questions: faq.md
  - Understanding it:
      - Architecture: architecture.md
      - A tour of the Raft code: raft-tour.md
      - The v3 store: v3-store.md
      - Departures from Raft.v: raft.md
      - Verification: verification.md
      - Dependencies: dependencies.md
