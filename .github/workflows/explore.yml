# Lets Hypothesis draw new examples once a week, because every other run uses fixed seeds.
name: Explore

on:
  schedule:
    - cron: "17 3 * * 1"  # Mondays at 03:17 UTC
  workflow_dispatch:

permissions:
  contents: read

jobs:
  explore:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The script expects root on Debian. It needs privileges because some tests mount file systems.
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
      - name: Let root use the checkout
        run: git config --global --add safe.directory '*'
      - run: .ci/run explore
        timeout-minutes: 165  # The job's own limit would cancel the upload too.
      - name: Keep the failing examples
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: hypothesis
          path: .hypothesis/
          include-hidden-files: true
