#!/bin/sh
# Takes the source tree in the working directory back to the minor version of Kubernetes before go.mod's, for
# TestNativeKubernetesUpgrade. No release of Cairn has that version. Once one has, build its tag instead.
# The argument is the build tags of the programs.
set -eu

sed -i '/=> k8s\.io/s/ v0\.37\.[0-9]*$/ v0.36.4/' go.mod
# What compiles only with the one or the other goes back too.
for module in k8s.io/kubernetes@v1.36.4 sigs.k8s.io/cri-tools@v1.36.0 github.com/containerd/containerd/v2@v2.3.7 \
	github.com/containerd/containerd/api@v1.11.1 github.com/container-storage-interface/spec@v1.9.0; do
	go mod edit -require "$module" -replace "${module%@*}=$module"
done
sed -i 's/authorizer\.UnconditionalAuthorizer/authorizer.Authorizer/' pkg/kube/control/relay/relay.go
sed -i 's/App()\.Run(ctx/App().RunContext(ctx/' pkg/kube/containerd/containerd.go
sed -i 's/New()\.Run(context/New().RunContext(context/' pkg/cmd/cairn-tools/clients.go
# Kubernetes 1.36 has controllers for clouds, which fail without one.
off=-cloud-node-lifecycle-controller,-service-lb-controller,-node-route-controller
sed -i -e "s/\"--controllers=\*/&,$off/" -e "s/\"--allocate-node-cidrs=true\",/& \"--controllers=*,$off\",/" pkg/kube/control/arguments.go

# This adds what go.mod and go.sum lack.
go list -mod=mod -deps -tags "$1" ./pkg/cmd/... ./pkg/build/mkimage tool >/dev/null
