# The set "long". A test of hack/lane fails when a shard grows past 30 minutes; then add a number to the list.
name: daily

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # the tests get Traefik from conda-forge
        with:
          init-shell: none
      - run: .github/scripts/free-disk.sh
      - run: .github/scripts/in-debian.sh ./build.sh test long --shard ${{ matrix.shard }}/${{ strategy.job-total }}
