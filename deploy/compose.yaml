# A cluster of three nodes on one machine.
#
#   docker compose -f deploy/compose.yaml up --build
#   docker compose -f deploy/compose.yaml exec node1 purlin cluster health
#   docker compose -f deploy/compose.yaml exec node1 purlin topic create orders -p 12 -r 3
#
# The nodes tell clients their names in this network (node1:9092 and so on), so clients run in it,
# too. Each command does the right thing again after a restart: `--or-start` serves with the node
# that the volume holds. A node1 that lost its volume asks the others first: while one of them runs,
# it refuses to found a second cluster. Give it node2's command then, with its own --advertise, and
# take the old node out with `purlin node remove 1`.
#
# No node waits for another to be healthy: after a full stop, node1 needs one of them for its quorum.

name: purlin

x-node: &node
  image: purlin
  build:
    context: ..
    dockerfile: deploy/Dockerfile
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
    command: >-
      node init --or-start --seed node2:9192,node3:9192 --data-dir /var/lib/purlin
      --kafka 0.0.0.0:9092 --rpc 0.0.0.0:9192 --admin 0.0.0.0:9644 --advertise node1:9092
    volumes:
      - node1:/var/lib/purlin

  node2:
    <<: *node
    command: >-
      node join --or-start --seed node1:9192,node3:9192 --data-dir /var/lib/purlin
      --kafka 0.0.0.0:9092 --rpc 0.0.0.0:9192 --admin 0.0.0.0:9644 --advertise node2:9092
    volumes:
      - node2:/var/lib/purlin
    depends_on:
      - node1

  node3:
    <<: *node
    command: >-
      node join --or-start --seed node1:9192,node2:9192 --data-dir /var/lib/purlin
      --kafka 0.0.0.0:9092 --rpc 0.0.0.0:9192 --admin 0.0.0.0:9644 --advertise node3:9092
    volumes:
      - node3:/var/lib/purlin
    depends_on:
      - node1

volumes:
  node1:
  node2:
  node3:
