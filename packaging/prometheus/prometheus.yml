# An example for a cluster without TLS. `holdfast init` writes the file for its own clusters.
rule_files:
  - alerts.yml

scrape_configs:
  - job_name: holdfast-master
    scrape_interval: 15s
    http_sd_configs: &masters
      - url: http://10.0.0.1:5050/api/v1/host-targets?kind=master
      - url: http://10.0.0.2:5050/api/v1/host-targets?kind=master
      - url: http://10.0.0.3:5050/api/v1/host-targets?kind=master
  - job_name: holdfast-agent
    scrape_interval: 15s
    http_sd_configs:
      - url: http://10.0.0.1:5050/api/v1/host-targets?kind=agent
      - url: http://10.0.0.2:5050/api/v1/host-targets?kind=agent
      - url: http://10.0.0.3:5050/api/v1/host-targets?kind=agent
  # The instances of all services that have a port named "metrics".
  - job_name: holdfast-instances
    scrape_interval: 15s
    http_sd_configs:
      - url: http://10.0.0.1:5050/api/v1/service-targets?port=metrics&consistency=stale
      - url: http://10.0.0.2:5050/api/v1/service-targets?port=metrics&consistency=stale
      - url: http://10.0.0.3:5050/api/v1/service-targets?port=metrics&consistency=stale
  # Checks the addresses in the URLs above, for the alerts on discovery.
  - job_name: holdfast-discovery
    metrics_path: /ready
    http_sd_configs: *masters
    relabel_configs:
      - source_labels: [__meta_url]
        regex: https?://([^/]+)/.*
        target_label: __address__
