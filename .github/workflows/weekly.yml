# The set "release". GitHub ends a job on its own runners after six hours. If a shard needs more, set the variable
# LONG_RUNNER to the label of a runner of your own, with Docker and sudo.
name: weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9]
    runs-on: ${{ vars.LONG_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 720
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # the tests get Traefik from conda-forge
        with:
          init-shell: none
      - run: .github/scripts/free-disk.sh
      - run: .github/scripts/in-debian.sh ./build.sh test release --shard ${{ matrix.shard }}/${{ strategy.job-total }}
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: conformance
          path: out/conformance/
          if-no-files-found: ignore # only one shard has them

  reproducible:
    runs-on: ${{ vars.LONG_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .github/scripts/free-disk.sh
      - name: Build twice, with empty caches and the same development keys
        run: |
          for out in out/first out/second; do
            .github/scripts/in-debian.sh env XDG_DATA_HOME="$RUNNER_TEMP/data" ./build.sh dist amd64 --version 0.0.0-weekly --out "$out"
          done
      - name: Compare; the manifests show if Debian changed a package between the builds
        run: |
          diff out/{first,second}/amd64/manifest.json
          diff out/{first,second}/dist/*/SHA256SUMS
