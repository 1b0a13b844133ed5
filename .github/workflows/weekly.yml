# Runs what takes too long for each change: all of ./run --all, Hypothesis with new seeds, and ./test
# with only the capabilities of a plain container, and without a seccomp listener.
# Start it by hand before a release.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"  # Mondays at 03:17 UTC
  workflow_dispatch:

permissions:
  contents: read

jobs:
  weekly:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
        part: [all, explore]
        include:
          - python: "3.11"
            part: container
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
        timeout-minutes: 345  # The job's own limit would cancel the upload too.
      - name: Keep the reports and the failing examples
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.part }}-${{ matrix.python }}
          path: |
            reports/
            .hypothesis/
          include-hidden-files: true
