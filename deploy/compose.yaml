# A cluster of three nodes on one machine.
#
#   docker compose -f deploy/compose.yaml up --build
#   docker compose -f deploy/compose.yaml exec node1 purlin cluster health
#   purlin topic create orders -p 12 -r 3 --bootstrap 127.0.0.1:19092
#
# Containers in this network connect to node1:9092, node2:9092 and node3:9092. Programs on the host
# connect to 127.0.0.1:19092, 29092 and 39092, and find the console at http://127.0.0.1:19644.
# For TLS and logins, add `-f deploy/compose.secure.yaml`.
# For the schema registry, add `-f deploy/compose.registry.yaml`.
# For records and queues over HTTP, add `-f deploy/compose.http.yaml`.
#
# Each command works again after a restart: `--or-start` starts the node that the volume holds.
# node1 creates the cluster only once another node says that it has none. If node1 loses its volume, it
# therefore creates no second cluster. Replace its `init` with `join` then, and remove the old node
# with `purlin node remove 1`.
#
# No node waits for another to be healthy: after a full stop, node1 needs one of them for its quorum.

name: purlin

x-node: &node
  image: purlin
  # The image is local, and must not be looked up in a registry.
  pull_policy: never
  environment:
    PURLIN_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  restart: unless-stopped
  # Time to hand over leaderships and to close every log.
  stop_grace_period: 60s
  read_only: true
  security_opt:
    - no-new-privileges:true
  cap_drop:
    - ALL
  ulimits:
    nofile: 65536

services:
  node1:
    <<: *node
    # Only this service builds the image: parallel builds of one tag fail.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: >-
      node init --or-start --seed node2:9192,node3:9192 --data-dir /var/lib/purlin
      --rpc 0.0.0.0:9192 --advertise-rpc node1:9192 --admin 0.0.0.0:9644
      --set listeners=INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:9094
      --set advertised.listeners=INTERNAL://node1:9092,HOST://127.0.0.1:19092
    ports:
      - 127.0.0.1:19092:9094
      - 127.0.0.1:19644:9644
    volumes:
      - node1:/var/lib/purlin

  node2:
    <<: *node
    command: >-
      node join --or-start --seed node1:9192,node3:9192 --data-dir /var/lib/purlin
      --rpc 0.0.0.0:9192 --advertise-rpc node2:9192 --admin 0.0.0.0:9644
      --set listeners=INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:9094
      --set advertised.listeners=INTERNAL://node2:9092,HOST://127.0.0.1:29092
    ports:
      - 127.0.0.1:29092:9094
      - 127.0.0.1:29644:9644
    volumes:
      - node2:/var/lib/purlin
    depends_on:
      - node1

  node3:
    <<: *node
    command: >-
      node join --or-start --seed node1:9192,node2:9192 --data-dir /var/lib/purlin
      --rpc 0.0.0.0:9192 --advertise-rpc node3:9192 --admin 0.0.0.0:9644
      --set listeners=INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:9094
      --set advertised.listeners=INTERNAL://node3:9092,HOST://127.0.0.1:39092
    ports:
      - 127.0.0.1:39092:9094
      - 127.0.0.1:39644:9644
    volumes:
      - node3:/var/lib/purlin
    depends_on:
      - node1

volumes:
  node1:
  node2:
  node3:
