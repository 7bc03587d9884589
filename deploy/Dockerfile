# Purlin in a container without a shell, run as a non-root user.
#
#   docker build -f deploy/Dockerfile --build-arg PURLIN_COMMIT=$(git rev-parse --short HEAD) -t purlin .
#   docker run --rm -p 9092:9092 -v purlin:/var/lib/purlin purlin
#
# Without arguments it is a cluster of one. deploy/compose.yaml shows three.
# deploy/package builds the last stage without Docker: it supplies /out, with a C library, and BASE=scratch.

ARG BASE=gcr.io/distroless/cc-debian12:nonroot

FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY src src
# The manifest names the tests, their crates and the examples, so they have to be there; they are not built.
COPY tests tests
COPY docs/examples docs/examples
ARG PURLIN_COMMIT
RUN cargo build --profile dist --locked --package purlin --bin purlin \
    && mkdir -p /out/data \
    && install -D target/dist/purlin /out/root/usr/bin/purlin

FROM ${BASE}
COPY --from=build /out/root /
# A new volume takes the owner of the directory that it is mounted on.
COPY --from=build --chown=65532:65532 /out/data /var/lib/purlin
USER 65532:65532
VOLUME /var/lib/purlin
EXPOSE 9092 9192 9644
# Whether this node answers; what is degraded in the cluster is `purlin cluster health`'s to say.
HEALTHCHECK --interval=5s --timeout=4s --start-period=10s --retries=3 \
    CMD ["/usr/bin/purlin", "node", "list", "--bootstrap", "127.0.0.1:9092"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/purlin"]
CMD ["node", "init", "--or-start", "--data-dir", "/var/lib/purlin", "--kafka", "0.0.0.0:9092", "--rpc", "0.0.0.0:9192", "--admin", "0.0.0.0:9644", "--advertise", "localhost:9092"]
