# Purlin in a container without a shell, run as a non-root user.
#
#   docker build -f deploy/Dockerfile --build-arg PURLIN_COMMIT=$(git rev-parse --short HEAD) -t purlin .
#   docker run --rm -p 9092:9092 -v purlin:/var/lib/purlin purlin
#
# Without arguments it is a cluster of one. docs/operating/CONTAINERS.md has the rest.
# deploy/package builds the last stage without Docker: it supplies /out, with a C library, and BASE=scratch.

ARG BASE=gcr.io/distroless/cc-debian12:nonroot

FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY src src
# The manifest names the tests, their crates and the examples, so they have to be there; they are not built.
COPY tests tests
# The console has the manual built in.
COPY docs docs
ARG PURLIN_COMMIT
RUN cargo build --profile dist --locked --package purlin --bin purlin \
    && install -d -m 775 /out/lib/purlin /out/lib/kafka/data /out/bitnami/kafka /out/bitnami/kafka/data \
        /out/kafka /out/kafka/data /out/tmp/kafka-logs /out/tmp/kraft-combined-logs \
    && install -D target/dist/purlin /out/root/usr/bin/purlin

FROM ${BASE}
COPY --from=build /out/root /
# A new volume takes the owner of the directory that it is mounted on. Any user can write with group 0.
# The other directories are for the volumes of Kafka's images.
COPY --from=build --chown=65532:0 /out/lib /var/lib
COPY --from=build --chown=65532:0 /out/bitnami /bitnami
COPY --from=build --chown=65532:0 /out/kafka /kafka
COPY --from=build --chown=65532:0 /out/tmp/kafka-logs /tmp/kafka-logs
COPY --from=build --chown=65532:0 /out/tmp/kraft-combined-logs /tmp/kraft-combined-logs
ENV PURLIN_IN_IMAGE=true
USER 65532:65532
VOLUME /var/lib/purlin
EXPOSE 9092 9192 9644
# Whether this node has started and works. It needs no login. `purlin cluster health` judges the cluster.
HEALTHCHECK --interval=5s --timeout=4s --start-period=10s --retries=3 \
    CMD ["/usr/bin/purlin", "node", "ready"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/purlin"]
CMD ["node", "container"]
