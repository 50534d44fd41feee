# Scrapes one Polder cluster. List the HTTP port of every node, including gateways.
# Give each further cluster a job of its own, with "polder" in its name: the rules and dashboards group by job.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: polder
    static_configs:
      - targets: ["db1:9379", "db2:9379", "db3:9379"]

    # For a cluster with TLS and logins, remove "## " below. Then put the cluster's ca.crt and a token beside this file:
    #   polder user create prometheus --role viewer --no-password
    #   polder user token create prometheus --ttl 365d > polder-token
    ## scheme: https
    ## tls_config:
    ##   ca_file: ca.crt
    ## authorization:
    ##   credentials_file: polder-token
