# Each change must pass the README's test command, on a bare Debian.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # the tests get Traefik from conda-forge
        with:
          init-shell: none
      - run: .github/scripts/free-disk.sh
      - run: .github/scripts/in-debian.sh ./build.sh test

  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: lint
          create-args: actionlint shellcheck
      - run: actionlint && shellcheck .github/scripts/*.sh
        shell: micromamba-shell {0}
