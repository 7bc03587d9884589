# Adds the HTTP port to the cluster from compose.yaml. It combines with the other files here.
#
#   docker compose -f deploy/compose.yaml -f deploy/compose.http.yaml up --build
#   curl http://127.0.0.1:18082/topics
#
# Containers in this network use http://node1:8082, node2:8082 and node3:8082. Programs on the host
# use 127.0.0.1:18082, 28082 and 38082.

x-http: &http
  PURLIN_PURLIN_HTTP_LISTENER: 0.0.0.0:8082

services:
  node1:
    environment: *http
    ports:
      - 127.0.0.1:18082:8082
  node2:
    environment: *http
    ports:
      - 127.0.0.1:28082:8082
  node3:
    environment: *http
    ports:
      - 127.0.0.1:38082:8082
