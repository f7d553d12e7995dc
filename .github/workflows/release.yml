# On a tag such as v0.5.0, publishes the output of `cargo xtask release` and the container image for
# amd64 and arm64. Nothing is pushed until the tests have passed on the tagged commit.
name: release
on:
  push:
    tags: ["v*.*.*"]

permissions:
  contents: read

env:
  # The charts default to this image. A fork publishes its own and must set image.repository.
  IMAGE: ghcr.io/${{ github.repository }}
  HELM_VERSION: v4.3.1

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      version: ${{ steps.version.outputs.version }}
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag matches the workspace, the charts and the changelog
        id: version
        run: |
          version="${GITHUB_REF_NAME#v}"
          grep --quiet --line-regexp "version = \"$version\"" Cargo.toml
          grep --quiet --line-regexp "## $version" CHANGELOG.md
          for chart in charts/*/Chart.yaml; do
            grep --quiet --line-regexp "version: $version" "$chart"
            grep --quiet --line-regexp "appVersion: $version" "$chart"
          done
          echo "version=$version" >> "$GITHUB_OUTPUT"

  test:
    needs: version
    uses: ./.github/workflows/nightly.yml

  kubernetes:
    needs: version
    uses: ./.github/workflows/e2e.yml

  build:
    needs: [version, test, kubernetes]
    strategy:
      matrix:
        include:
          - platform: linux/amd64
            runner: ubuntu-24.04
          # Use native runners: a build that takes minutes here takes an hour under emulation.
          - platform: linux/arm64
            runner: ubuntu-24.04-arm
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - uses: azure/setup-helm@v4
        with:
          version: ${{ env.HELM_VERSION }}
      - run: cargo xtask release
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Runs as root so that the tests can install their dependencies and mount disks.
      - name: Run the end-to-end tests on the binary in the archive
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask release --check binary --install
      - uses: actions/upload-artifact@v4
        with:
          name: files-${{ strategy.job-index }}
          path: target/release-files
          retention-days: 1
      - name: Extract the release binary for the image
        run: |
          mkdir "$RUNNER_TEMP/binary"
          tar --extract --file target/release-files/*.tar.gz --strip-components 1 \
            --directory "$RUNNER_TEMP/binary"
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - uses: docker/build-push-action@v6
        id: build
        with:
          context: ${{ runner.temp }}/binary
          file: Containerfile
          target: prebuilt
          platforms: ${{ matrix.platform }}
          labels: |
            org.opencontainers.image.version=${{ needs.version.outputs.version }}
            org.opencontainers.image.revision=${{ github.sha }}
            org.opencontainers.image.source=${{ github.server_url }}/${{ github.repository }}
          outputs: type=image,name=${{ env.IMAGE }},push-by-digest=true,name-canonical=true,push=true
      - name: Check that the image runs and reports the release version
        run: |
          printed="$(docker run --rm --read-only "$IMAGE@${{ steps.build.outputs.digest }}" --version)"
          test "$printed" = "ringkv ${{ needs.version.outputs.version }}"
      - name: Save the digest for the publish job
        run: |
          mkdir -p "$RUNNER_TEMP/digests"
          digest="${{ steps.build.outputs.digest }}"
          touch "$RUNNER_TEMP/digests/${digest#sha256:}"
      - uses: actions/upload-artifact@v4
        with:
          name: digest-${{ strategy.job-index }}
          path: ${{ runner.temp }}/digests/*
          retention-days: 1

  publish:
    needs: [version, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - uses: actions/download-artifact@v4
        with:
          pattern: digest-*
          path: ${{ runner.temp }}/digests
          merge-multiple: true
      - name: Create the multi-architecture image
        working-directory: ${{ runner.temp }}/digests
        run: |
          digests=(*)
          docker buildx imagetools create --tag "$IMAGE:$VERSION" "${digests[@]/#/$IMAGE@sha256:}"
          docker buildx imagetools inspect "$IMAGE:$VERSION"
      - uses: azure/setup-helm@v4
        with:
          version: ${{ env.HELM_VERSION }}
      - uses: actions/download-artifact@v4
        with:
          pattern: files-*
          path: built
      - name: Collect the files of both architectures and write checksums
        run: |
          mkdir files
          for directory in built/*/; do cp "$directory"* files; done
          cd files
          sha256sum -- *.tar.gz *.tar *.tgz *.yaml > SHA256SUMS
      - name: Push the charts
        run: |
          echo "${{ secrets.GITHUB_TOKEN }}" |
            helm registry login ghcr.io --username "${{ github.actor }}" --password-stdin
          for package in files/*.tgz; do
            helm push "$package" "oci://$IMAGE/charts"
          done
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          changelog="$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md#${VERSION//./}"
          gh release create "$GITHUB_REF_NAME" --verify-tag \
            --notes "See the [changes and upgrade notes]($changelog)." files/*
