# This configuration scrapes the three members of ../compose.yaml. For another cluster, change
# `targets` but keep the job name, because the alerts and the dashboard select by it.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: vard-http
    static_configs:
      - targets: ["node1:2379", "node2:2379", "node3:2379"]
