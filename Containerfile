# The ringkv image. It contains a single static binary and no shell. The operator, storage pods and
# routers each run a subcommand of that binary. Without arguments, it runs a whole cluster; see
# docs/start/containers.md. Podman and buildah keep the health check only in the Docker format.
#
#   docker build --file Containerfile --tag ringkv .
#   podman build --format docker --tag ringkv .
#   buildah bud --format docker --tag ringkv .
#
# The `prebuilt` target packages an existing static binary without compiling or pulling a base
# image. DIRECTORY must contain the binary under the name `ringkv`:
#
#   buildah bud --target prebuilt --file Containerfile --tag ringkv DIRECTORY

# Keep in sync with rust-toolchain.toml.
ARG RUST_VERSION=1.100.1

# The image has no shell for mkdir and chown, so its data directory is a copy of this empty stage.
FROM scratch AS empty
WORKDIR /

# Keep in sync with xtask/src/release.rs, which packs the same image without a builder.
FROM scratch AS configured
LABEL org.opencontainers.image.title="ringkv" \
      org.opencontainers.image.description="A durable key-value store for Redis clients, with online scaling" \
      org.opencontainers.image.licenses="Apache-2.0"
# Numeric because the image has no /etc/passwd, and so that Kubernetes can verify runAsNonRoot.
USER 65532:65532
COPY --from=empty --chown=65532:65532 / /ringkv-data/
VOLUME /ringkv-data
EXPOSE 6379 5000
HEALTHCHECK --interval=5s --timeout=15s --start-period=60s CMD ["/ringkv", "health"]
ENTRYPOINT ["/ringkv"]
# A published port does not reach the container's loopback address. The cluster therefore starts
# only with a login, such as RINGKV_PASSWORD_FILE, or with RINGKV_NO_PASSWORD=true.
CMD ["local", "--bind=0.0.0.0"]

# This stage comes before the builder because buildah builds every stage that precedes its target.
FROM configured AS prebuilt
COPY ringkv /ringkv

FROM docker.io/library/rust:${RUST_VERSION}-bookworm AS builder
ARG RUST_VERSION
# Keeps rustup from downloading the development components listed in rust-toolchain.toml.
ENV RUSTUP_TOOLCHAIN=${RUST_VERSION}
WORKDIR /src
COPY . .
# An explicit --target keeps RUSTFLAGS away from build scripts and procedural macros, which cannot
# be linked statically.
RUN target="$(rustc --version --verbose | sed -n 's/^host: //p')" \
    && RUSTFLAGS="-C target-feature=+crt-static" \
       cargo build --profile dist --locked --package ringkv --bin ringkv --target "$target" \
    && mv "target/$target/dist/ringkv" /ringkv

FROM configured AS ringkv
COPY --from=builder /ringkv /ringkv
