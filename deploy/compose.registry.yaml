# Adds the schema registry to the cluster from compose.yaml. It combines with compose.secure.yaml.
#
#   docker compose -f deploy/compose.yaml -f deploy/compose.registry.yaml up --build
#   curl http://127.0.0.1:18081/subjects
#
# Containers in this network use http://node1:8081, node2:8081 and node3:8081. Programs on the host
# use 127.0.0.1:18081, 28081 and 38081.

x-registry: &registry
  PURLIN_PURLIN_SCHEMA_REGISTRY_LISTENER: 0.0.0.0:8081

services:
  node1:
    environment: *registry
    ports:
      - 127.0.0.1:18081:8081
  node2:
    environment: *registry
    ports:
      - 127.0.0.1:28081:8081
  node3:
    environment: *registry
    ports:
      - 127.0.0.1:38081:8081
