#!/usr/bin/env bash
# Moves go.mod to the newest patch releases of Go and Kubernetes. Dependabot updates neither the toolchain nor replaced modules.
set -euo pipefail

old=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
new=$(go list -m -f '{{.Version}}' k8s.io/kubernetes@patch)
GOTOOLCHAIN=auto go get toolchain@patch
go=$(awk '$1 == "toolchain" {print substr($2, 3)}' go.mod)

# Kubernetes v1.37.3 has its libraries at v0.37.3.
old=${old#v1.}
sed -i -E "/^\s*k8s\.io\//s/( v[01]\.)${old//./\\.}( |$)/\1${new#v1.}\2/" go.mod
echo "Go $go and Kubernetes $new"
