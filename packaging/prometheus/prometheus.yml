# Scrapes masters, agents and instances, and evaluates the alert rules in alerts.yml.
rule_files:
  - alerts.yml

scrape_configs:
  - job_name: holdfast-master
    scrape_interval: 15s
    static_configs:
      - targets: ["10.0.0.1:5050", "10.0.0.2:5050", "10.0.0.3:5050"]
  - job_name: holdfast-agent
    scrape_interval: 15s
    static_configs:
      - targets: ["10.0.0.1:5051", "10.0.0.2:5051", "10.0.0.3:5051"]
  # The instances of all services that have a port named "metrics".
  - job_name: holdfast-instances
    scrape_interval: 15s
    http_sd_configs:
      - url: http://10.0.0.1:5050/api/v1/service-targets?port=metrics&consistency=stale
      - url: http://10.0.0.2:5050/api/v1/service-targets?port=metrics&consistency=stale
      - url: http://10.0.0.3:5050/api/v1/service-targets?port=metrics&consistency=stale
