# Evenkeel in a container. In the root of the repository:
#
#   docker build -t evenkeel -f packaging/Dockerfile .
#   docker run -p 80:8080 -v "$PWD/config":/etc/evenkeel:ro evenkeel
#   docker stop -t 40 CONTAINER      # must be longer than `grace`; by default, Docker kills after 10 s

# Both stages use the same Debian release, and so the same C library.
FROM rust:1-slim-trixie AS build
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY .cargo .cargo
COPY crates crates
COPY docs/openapi.json docs/
COPY bench bench
COPY tests tests
COPY xtask xtask
RUN cargo build --profile dist --locked --package evenkeel --package evenkeel-kubernetes

FROM debian:trixie-slim
# The authorities for TLS to targets, discovery sources, collectors and the balancer of an agent.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/target/dist/evenkeel /src/target/dist/evenkeel-kubernetes /usr/local/bin/
COPY packaging/evenkeel.toml /etc/evenkeel/evenkeel.toml
# For unix sockets, log files, automatic certificates and a cache on disk, if the configuration uses any.
RUN install -d -o 65532 -g 65532 /run/evenkeel /var/log/evenkeel /var/lib/evenkeel /var/cache/evenkeel
USER 65532:65532
EXPOSE 8080
# Every command that serves reports its health on this socket, with or without an admin API.
ENV EVENKEEL_HEALTH_SOCKET=evenkeel-health
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s CMD ["evenkeel", "health"]
# Makes /var/lib/evenkeel the default folder for certificates.
ENV XDG_STATE_HOME=/var/lib
ENTRYPOINT ["evenkeel"]
CMD ["run", "-c", "/etc/evenkeel/evenkeel.toml"]
