name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  system:
    uses: ./.github/workflows/system.yml

  build:
    strategy:
      matrix:
        # Not cross-compiled, because profile-guided optimization runs the binary.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    container:
      # A newer system would link symbols that OLDEST_GLIBC lacks.
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/release/publish check "$GITHUB_REF_NAME"
      - run: scripts/release/package
        env:
          # docs/deployment.md promises this version.
          OLDEST_GLIBC: "2.34"
      - run: scripts/release/publish image
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.runner }}
          path: target/package/tyr*
          if-no-files-found: error

  publish:
    needs: [test, system, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      # The identity for keyless signatures.
      id-token: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with:
          path: target/package
          merge-multiple: true
      - uses: sigstore/cosign-installer@v4.0.0
      # Buildah, Helm and cosign all read the credentials of Docker.
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - run: scripts/release/publish push "ghcr.io/$GITHUB_REPOSITORY_OWNER"
      - run: scripts/release/publish sign
      - run: scripts/release/publish announce
