# A Prometheus configuration for one cluster. The alerts and the dashboard expect the job's name.
# Issue the certificate with `holdfast pki operator prometheus --role monitor`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: holdfast
    scheme: https
    tls_config:
      ca_file: pki/ca.crt
      cert_file: pki/operator-prometheus.pem
      key_file: pki/operator-prometheus.pem
    static_configs:
      - targets: ["mx1.example.org:2520", "mx2.example.org:2520", "mx3.example.org:2520"]
        labels:
          cluster: dc1
