# Runs the Kubernetes tests on kind, against every supported Kubernetes version.
name: e2e
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  IMAGE: localhost/ringkv:e2e
  LOAD_IMAGE: localhost/ringkv-load:e2e
  FIRST_IMAGE: localhost/ringkv:first
  PREVIOUS_IMAGE: localhost/ringkv:previous
  HELM_VERSION: v4.3.1

jobs:
  images:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: docker/setup-buildx-action@v3
      - uses: docker/build-push-action@v6
        with:
          context: .
          file: Containerfile
          tags: ${{ env.IMAGE }}
          load: true
          cache-from: type=gha
          cache-to: type=gha,mode=max
      - name: Build the older releases for the upgrade tests
        run: |
          git archive dfd6aa0 | docker build --load --tag "$FIRST_IMAGE" --file Containerfile -
          git archive 6987668 | docker build --load --tag "$PREVIOUS_IMAGE" --file Containerfile -
      - name: Add a second tag for the rolling update test
        run: docker tag "$IMAGE" "$IMAGE-next"
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cargo/git
            target
          key: e2e-load-${{ runner.os }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock') }}
      - name: Build the load generator image
        env:
          RUSTFLAGS: -C target-feature=+crt-static
          TARGET: x86_64-unknown-linux-gnu
        run: |
          cargo build --release --locked --package e2e --bin ringkv-load --target "$TARGET"
          docker build --load --tag "$LOAD_IMAGE" --file - "target/$TARGET/release" <<'END'
          FROM scratch
          COPY ringkv-load /ringkv-load
          USER 65532:65532
          ENTRYPOINT ["/ringkv-load"]
          END
      - run: docker save "$IMAGE" "$IMAGE-next" "$FIRST_IMAGE" "$PREVIOUS_IMAGE" "$LOAD_IMAGE" --output "$RUNNER_TEMP/images.tar"
      - uses: actions/upload-artifact@v4
        with:
          name: images
          path: ${{ runner.temp }}/images.tar
          retention-days: 1

  kind:
    needs: images
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # The supported versions, newest first. Each kind release has its own node images, which its
        # release notes list.
        include:
          - kind: v0.33.0
            node: v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
          - kind: v0.33.0
            node: v1.36.4@sha256:099e049362a1526b2db71494e1947aae99bd16290d7c895f2b7ea312e3cbfaed
          - kind: v0.33.0
            node: v1.35.8@sha256:07b2536e30b803ed61d1677a79df6115f798ce64c80f9e22f6ed45afd09323c0
          - kind: v0.33.0
            node: v1.34.11@sha256:44e222ee2132dab25ff87301682f89eb82c7880ea3a1bf543bfe9708fd08d67d
          - kind: v0.31.0
            node: v1.33.7@sha256:d26ef333bdb2cbe9862a0f7c3803ecc7b4303d8cea8e814b481b09949d353040
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cargo/git
            target
          key: e2e-${{ runner.os }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock') }}
      - name: Install redis-cli, redis-benchmark and promtool
        run: sudo apt-get update && sudo apt-get install --yes redis-tools promtool
      - uses: azure/setup-helm@v4
        with:
          version: ${{ env.HELM_VERSION }}
      - name: Configure three worker nodes
        run: |
          cat > "$RUNNER_TEMP/kind.yaml" <<'END'
          kind: Cluster
          apiVersion: kind.x-k8s.io/v1alpha4
          nodes:
            - role: control-plane
            - role: worker
            - role: worker
            - role: worker
          END
      - uses: helm/kind-action@v1
        with:
          version: ${{ matrix.kind }}
          node_image: kindest/node:${{ matrix.node }}
          config: ${{ runner.temp }}/kind.yaml
          cluster_name: e2e
          wait: 120s
      - uses: actions/download-artifact@v4
        with:
          name: images
          path: ${{ runner.temp }}
      - run: kind load image-archive "$RUNNER_TEMP/images.tar" --name e2e
      - run: kind get kubeconfig --name e2e > "$RUNNER_TEMP/kubeconfig"
      - run: git archive --prefix first/ dfd6aa0 charts | tar --extract --directory "$RUNNER_TEMP"
      - run: git archive --prefix previous/ 6987668 charts | tar --extract --directory "$RUNNER_TEMP"
      - run: cargo xtask e2e
        env:
          KUBECONFIG: ${{ runner.temp }}/kubeconfig
          RINGKV_IMAGE: ${{ env.IMAGE }}
          RINGKV_NEXT_IMAGE: ${{ env.IMAGE }}-next
          RINGKV_LOAD_IMAGE: ${{ env.LOAD_IMAGE }}
          RINGKV_FIRST_IMAGE: ${{ env.FIRST_IMAGE }}
          RINGKV_FIRST_CHART: ${{ runner.temp }}/first/charts/ringkv
          RINGKV_PREVIOUS_IMAGE: ${{ env.PREVIOUS_IMAGE }}
          RINGKV_PREVIOUS_CHART: ${{ runner.temp }}/previous/charts/ringkv
          RINGKV_KIND_CLUSTER: e2e
          RINGKV_REQUIRE_KUBERNETES: "1"
      - name: Collect diagnostics
        if: failure()
        run: |
          kubectl get pods --all-namespaces --output wide
          kubectl get events --all-namespaces --sort-by .lastTimestamp | tail -n 200
          kind export logs "$RUNNER_TEMP/logs" --name e2e
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: ${{ runner.temp }}/logs
