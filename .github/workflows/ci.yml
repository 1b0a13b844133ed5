# Runs each default part of .ci/run as a job, on the oldest and the newest Python that we support.
# Two jobs share the conformance suite. More would spend most of their time on their set-up.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
        part: [ordinary, tests, models, suite=1/2, suite=2/2]
    # The script expects root on Debian. It needs privileges because some tests mount file systems.
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Let root use the checkout
        run: git config --global --add safe.directory '*'
      - run: .ci/run ${{ matrix.part }}
