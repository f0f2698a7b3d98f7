name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  campaign:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    env:
      NARAD_TEST_SEED: ${{ github.run_id }}
      GOFLAGS: -count=1 # the test cache does not know that the seed has changed
    strategy:
      fail-fast: false
      matrix:
        target:
          - sim
          - medium
          - long
          - determinism
          - crash
          - bench-smoke
          - system-test RUNS=500 FIRST=${{ github.run_number }}000
          - system-test ROUTINE=1 RUNS=300 FIRST=${{ github.run_number }}000
          - mutants PART=0/2
          - mutants PART=1/2
          - fuzz TARGETS=all FUZZTIME=5m
          - race-long
          - soak
          - deploy-test
          - sqs-test
          - wipe-test
          - order-test
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - if: matrix.target == 'deploy-test'
        run: sudo apt-get update && sudo apt-get install -y --no-install-recommends haproxy prometheus
      - if: matrix.target == 'crash'
        run: sudo apt-get update && sudo apt-get install -y --no-install-recommends fuse3
      - if: matrix.target == 'sqs-test'
        uses: mamba-org/setup-micromamba@v2
      - run: make ${{ matrix.target }}

  # Every shard must run the same binary, because a seed's run depends on the code.
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: go build -o narad-sim ./cmd/narad-sim
      - uses: actions/upload-artifact@v4
        with:
          name: narad-sim
          path: narad-sim

  shard:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        profile: [node, cluster, reclaim, reclaim-cluster, replicas, restore-cluster]
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: narad-sim
      - run: |
          chmod +x narad-sim
          ./narad-sim --profile ${{ matrix.profile }} --first ${{ github.run_number }}000000 \
            --seeds ${{ matrix.profile == 'replicas' && 50000 || 200000 }} --shard ${{ matrix.shard }}/8
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: shard-${{ matrix.profile }}-${{ matrix.shard }}
          path: shards

  merge:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        profile: [node, cluster, reclaim, reclaim-cluster, replicas, restore-cluster]
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: narad-sim
      - uses: actions/download-artifact@v4
        with:
          pattern: shard-${{ matrix.profile }}-[0-9]*
          path: shards
      - run: chmod +x narad-sim && ./narad-sim merge --junit report.xml --json report.json shards
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: report-${{ matrix.profile }}
          path: report.*
