name: Advisories

on:
  push:
    branches: [main]
    paths: [Cargo.lock, .deny.toml]
  pull_request:
    paths: [Cargo.lock, .deny.toml]
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: tests/run advisories
