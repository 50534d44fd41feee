# Announces the nodes by their service names, for Redis Cluster and Sentinel clients in the same Compose project.
# Clients on the host then cannot follow redirects.
#
#   docker compose --file compose.yaml --file compose.internal.yaml up --detach --wait
x-service-names: &service-names
  environment:
    POLDER_PEERS_1_REDIS: n1
    POLDER_PEERS_1_REDIS_CLUSTER: n1
    POLDER_PEERS_1_ETCD: n1
    POLDER_PEERS_2_REDIS: n2
    POLDER_PEERS_2_REDIS_CLUSTER: n2
    POLDER_PEERS_2_ETCD: n2
    POLDER_PEERS_3_REDIS: n3
    POLDER_PEERS_3_REDIS_CLUSTER: n3
    POLDER_PEERS_3_ETCD: n3

services:
  n1: *service-names
  n2: *service-names
  n3: *service-names
