# Scrapes three nodes and evaluates the alert rules. Add your Alertmanager under "alerting".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One alert refers to this job name.
  - job_name: narad
    # The user needs no grants: narad user add prometheus --user-password-stdin < FILE
    basic_auth:
      username: prometheus
      password_file: narad-password # relative to this file
    # If the nodes serve HTTPS, add "scheme: https" and "tls_config: {ca_file: ca.crt}".
    # Each node reports only itself, so list them all, and not the load balancer. With the Helm
    # chart they are narad-0.narad-headless.NAMESPACE.svc:7942 and so on.
    static_configs:
      - targets:
          - narad-0:7942
          - narad-1:7942
          - narad-2:7942
