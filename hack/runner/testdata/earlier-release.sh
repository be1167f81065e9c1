#!/bin/sh
# Builds the image of an earlier commit, for machines in namespaces. Run it in a clone: earlier-release.sh COMMIT VERSION.
# The machine's programs are the commit's own. Its builder is changed only so that it still works, and takes minutes.
set -eu
pinned=2a3fc577 # the first commit that pins dqlite: builders before it take whichever version Debian unstable has
git checkout -q "$1"
if [ "$1" = 532d9e2 ]; then
	# With these modules and flags, Go's cache has Kubernetes already. A machine in namespaces needs no kernel of its own.
	git checkout -q --no-overlay $pinned -- go.mod go.sum pkg/build/debian
	sed -i 's/"GOFLAGS=", //' pkg/build/binaries/binaries.go
	export GOFLAGS="${GOFLAGS:-} -mod=mod"
	rm kernel-config/*.config
	printf 'CONFIG_%s=y # the builder needs it\n' 64BIT MODULES > kernel-config/common.config
else
	git checkout -q --no-overlay $pinned -- pkg/build images kernel-config
fi
sed -i 's/Image(cmd.Context(), true)/Image(cmd.Context(), false)/' pkg/build/mkimage/command.go # nobody needs it compressed
go run -tags grpcnotrace ./pkg/build/mkimage image --version "$2"
