# Opens a pull request when Go, Kubernetes or Traefik has a new patch release. Dependabot updates the other modules.
# The repository's settings must allow Actions to create pull requests.
name: patch releases

on:
  schedule:
    - cron: "11 6 * * 1"
  workflow_dispatch:

permissions: {}

jobs:
  update:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      pull-requests: write
      actions: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false
      - name: Update the versions, and open a pull request
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          traefik=$(.github/scripts/traefik-patch.sh)
          versions="$traefik, $(.github/scripts/patch-releases.sh)"
          branch=update/$(tr -s ', ' - <<<"$versions")
          if git diff --quiet || git ls-remote --exit-code --heads origin "$branch"; then
            exit 0
          fi
          GOTOOLCHAIN=auto go mod tidy
          git switch --create "$branch"
          git -c user.name='github-actions[bot]' -c user.email='github-actions[bot]@users.noreply.github.com' \
            commit --all --message "deps: take $versions" --message "They are the newest patch releases."
          git push origin "$branch"
          gh pr create --fill --head "$branch"
          gh workflow run test.yml --ref "$branch" # a workflow's own pull request starts no workflow
