# Scrapes masters and agents, and evaluates the alert rules in alerts.yml.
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
