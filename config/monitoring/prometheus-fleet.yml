# A Prometheus configuration for a fleet. Each cluster has its own authority, and so its own entry.
# With HOLDFAST_FLEET set, `holdfast pki operator prometheus --role read` issues all certificates.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: holdfast-la
    scheme: https
    tls_config:
      ca_file: fleet/la/pki/ca.crt
      cert_file: fleet/la/pki/operator-prometheus.pem
      key_file: fleet/la/pki/operator-prometheus.pem
    static_configs:
      - targets: ["la1.example.org:2520", "la2.example.org:2520", "la3.example.org:2520"]
        labels: { job: holdfast, cluster: la }

  - job_name: holdfast-lv
    scheme: https
    tls_config:
      ca_file: fleet/lv/pki/ca.crt
      cert_file: fleet/lv/pki/operator-prometheus.pem
      key_file: fleet/lv/pki/operator-prometheus.pem
    static_configs:
      - targets: ["lv1.example.org:2520", "lv2.example.org:2520", "lv3.example.org:2520"]
        labels: { job: holdfast, cluster: lv }
