name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
    # The scripts need Debian and root. Building the image needs mounts.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: deploy/release --tag "$GITHUB_REF_NAME" --out target/dist
      - run: QUORATE_RELEASE=target/dist tests/run image
      - uses: actions/upload-artifact@v6
        with:
          name: build-${{ matrix.runner }}
          path: target/dist
          if-no-files-found: error

  # Only this job can write to the registry. It compiles nothing.
  push:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v7
        with:
          pattern: build-*
          path: target/builds
      - run: deploy/publish --to "ghcr.io/$GITHUB_REPOSITORY" --username "$GITHUB_ACTOR" --out target/dist target/builds/*
        env:
          REGISTRY_PASSWORD: ${{ github.token }}
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/dist
          if-no-files-found: error

  # Only this job can write to the repository, and it runs no code from the checkout or its dependencies.
  publish:
    needs: push
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "quorate ${GITHUB_REF_NAME#v}" --notes "$NOTES" ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          NOTES: >-
            See the [changelog](${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/CHANGELOG.md)
            and the [installation guide](${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/docs/start/install.md).
