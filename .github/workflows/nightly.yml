name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      checks: ${{ steps.list.outputs.checks }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: 1.26.x
          check-latest: true
      - id: list
        run: echo "checks=$(.ci/explore --release --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  release-check:
    needs: list
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      NARAD_CHROMIUM: google-chrome
      FUZZTIME: 90s
    strategy:
      fail-fast: false
      matrix:
        check: ${{ fromJSON(needs.list.outputs.checks) }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the rolling upgrade builds the last release
      - uses: actions/setup-go@v7
        with:
          go-version: 1.26.x
          check-latest: true
      - uses: mamba-org/setup-micromamba@v3
      - if: matrix.check == 'macos'
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - if: matrix.check == 'kubernetes'
        run: |
          kind create cluster --wait 5m
          printf '%s\n' CONTEXT=kind-kind 'LOAD=kind load image-archive' >>"$GITHUB_ENV"
      - run: .ci/explore --release ${{ matrix.check }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: log-${{ matrix.check }}
          path: |
            bin/explore
            failures

  # The deepest enumerations take longer than the whole release check may.
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version: 1.26.x
          check-latest: true
      - run: NARAD_TEST_SEED=${{ github.run_id }} make soak

  # Every shard must run the same binary, because a seed's run depends on the code.
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: 1.26.x
          check-latest: true
      - run: go build -o narad-sim ./cmd/narad-sim
      - uses: actions/upload-artifact@v7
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
        profile: [node, cluster, reclaim, reclaim-cluster, replicas, restore-cluster, schedules, generated]
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: narad-sim
      # The budget leaves half of the job's time for the last seeds and the stories.
      - run: |
          chmod +x narad-sim
          ./narad-sim --profile ${{ matrix.profile }} --first ${{ github.run_number }}000000 \
            --budget 1h --shard ${{ matrix.shard }}/8
      - uses: actions/upload-artifact@v7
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
        profile: [node, cluster, reclaim, reclaim-cluster, replicas, restore-cluster, schedules, generated]
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: narad-sim
      - uses: actions/download-artifact@v8
        with:
          pattern: shard-${{ matrix.profile }}-[0-9]*
          path: shards
          merge-multiple: true
      - shell: bash
        run: |
          chmod +x narad-sim
          ./narad-sim merge --junit report.xml --json report.json shards | tee report.txt
      - if: ${{ !cancelled() }}
        run: (echo '```'; tail -c 500000 report.txt; echo '```') >>"$GITHUB_STEP_SUMMARY"
      # The first seed of each kind of failure has its story (.txt) and its report (.html).
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: report-${{ matrix.profile }}
          path: |
            report.*
            shards/*.txt
            shards/*.html
