# This file runs three members, Prometheus and Grafana on one machine, for experiments:
#
#   docker compose -f config/compose.yaml up --build
#
#   members     http://127.0.0.1:2379  http://127.0.0.1:22379  http://127.0.0.1:32379
#   Prometheus  http://127.0.0.1:9090  with the alerts of prometheus/alerts.yml
#   Grafana     http://127.0.0.1:3000  with the dashboard of grafana/; read-only, no password
#
# All three members share one disk here. For production, copy a member's settings to each machine.

name: vard-http

x-node: &node
  build: ..
  image: vard-http
  restart: unless-stopped
  stop_grace_period: 10s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# All members share these variables. They override the values that the image sets.
x-environment: &environment
  VARD_INITIAL_CLUSTER: node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
  VARD_INITIAL_CLUSTER_TOKEN: compose
  VARD_AUTO_COMPACTION_RETENTION: 1h
  VARD_LOGGER: zap
  VARD_LOG_OUTPUTS: stderr

services:
  node1:
    <<: *node
    environment:
      <<: *environment
      VARD_NAME: node1
      VARD_INITIAL_ADVERTISE_PEER_URLS: http://node1:2380
      VARD_ADVERTISE_CLIENT_URLS: http://node1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["node1:/var/lib/vard-http"]

  node2:
    <<: *node
    environment:
      <<: *environment
      VARD_NAME: node2
      VARD_INITIAL_ADVERTISE_PEER_URLS: http://node2:2380
      VARD_ADVERTISE_CLIENT_URLS: http://node2:2379
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["node2:/var/lib/vard-http"]

  node3:
    <<: *node
    environment:
      <<: *environment
      VARD_NAME: node3
      VARD_INITIAL_ADVERTISE_PEER_URLS: http://node3:2380
      VARD_ADVERTISE_CLIENT_URLS: http://node3:2379
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["node3:/var/lib/vard-http"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:11.6.0
    restart: unless-stopped
    depends_on: [prometheus]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/vard-http.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana

volumes:
  node1:
  node2:
  node3:
  prometheus:
  grafana:
