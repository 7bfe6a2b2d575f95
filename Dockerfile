# Each image contains a single static binary and runs as user 65532. There is no shell and no C library.
#
#   docker build --target node --tag annulus/node:dev .            other targets: operator, cli
#
# BINARIES=built compiles the binaries in a Rust image. BINARIES=prebuilt copies the output of `charts/images binaries`
# from target/images/bin and needs no registry. `charts/images` builds the same images without Docker.
ARG BINARIES=built

FROM rust:1.100-slim AS built
WORKDIR /source
COPY . .
# Later stages can't read cache mounts, so copy the binaries out.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/cache \
    CARGO_TARGET_DIR=/cache charts/images binaries && cp -r target/images/bin /binaries

FROM scratch AS prebuilt
COPY target/images/bin /binaries

FROM ${BINARIES} AS binaries
WORKDIR /empty

# A member: `annulus node`, with its settings in ANNULUS_* and its data in a volume at /var/lib/annulus.
FROM scratch AS node
COPY --from=binaries /binaries/annulus /annulus
# Docker gives a new volume the owner of this folder.
COPY --from=binaries --chown=65532:65532 /empty /var/lib/annulus
USER 65532:65532
# The default ports for clients, administrators and other members.
EXPOSE 7070 7170 7270
ENTRYPOINT ["/annulus"]
CMD ["node"]

FROM scratch AS operator
COPY --from=binaries /binaries/annulus-operator /annulus-operator
USER 65532:65532
EXPOSE 8080
ENTRYPOINT ["/annulus-operator"]

# The same binary as a command-line tool: `docker run --rm annulus/cli status`.
FROM scratch AS cli
COPY --from=binaries /binaries/annulus /annulus
USER 65532:65532
ENTRYPOINT ["/annulus"]
