# Adds TLS, logins and ACLs to a new cluster from compose.yaml.
#
#   export PURLIN_CLUSTER_SECRET=$(openssl rand -hex 32) PURLIN_ADMIN_PASSWORD=$(openssl rand -hex 16)
#   docker compose -f deploy/compose.yaml -f deploy/compose.secure.yaml up --build
#   docker compose -f deploy/compose.yaml cp node1:/var/lib/purlin/tls/ca.pem .
#
# Keep both values for later starts. Clients trust ca.pem, and log in as admin with SCRAM-SHA-256.

x-secure: &secure
  environment:
    PURLIN_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SASL_SSL,HOST:SASL_SSL
    PURLIN_CLUSTER_SECRET: ${PURLIN_CLUSTER_SECRET:?set it to a long random text}
    PURLIN_ADMIN_PASSWORD: ${PURLIN_ADMIN_PASSWORD:?set it to the password for admin}
    # For `docker compose exec`.
    PURLIN_COMMAND_CONFIG: /var/lib/purlin/admin.properties

services:
  node1: *secure
  node2: *secure
  node3: *secure
