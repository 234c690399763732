# An example of a Prometheus configuration for Holdfast. Keep the job that fits your cluster.
#
# The alerts expect one job for each cluster, with all its nodes and coordinators. The job's name must begin
# with "holdfast". A server returns 421 to a host name that is neither its advertised one nor in --allowed-hosts.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # A cluster without certificates.
  - job_name: holdfast
    static_configs:
      - targets: ["127.0.0.1:7070", "127.0.0.1:7072", "127.0.0.1:7074", "127.0.0.1:7080"]

  # A cluster with certificates. Copy its ca.crt to this directory, and create the token:
  #
  #   holdfast token create --role viewer > holdfast.token
  - job_name: holdfast-shop
    scheme: https
    tls_config:
      ca_file: ca.crt
    authorization:
      credentials_file: holdfast.token
    static_configs:
      - targets: ["10.0.0.1:7070", "10.0.0.2:7070", "10.0.0.3:7070", "10.0.0.1:7080", "10.0.0.2:7080", "10.0.0.3:7080"]
