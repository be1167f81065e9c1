#!/usr/bin/env bash
# The front door of the project: see ./build.sh --help. It makes a bare Debian machine
# ready for the two Go programs that do the work, pkg/build/mkimage and hack.
set -euo pipefail
cd "$(dirname "$0")"
export PATH="$PATH:/usr/sbin:/sbin" && umask 022 # depmod for every user; modes of the image for none

usage() {
	cat <<-'END'
	usage: ./build.sh COMMAND [--help] [FLAGS]

	  deps [all]      install what a build needs, by apt (as root or with sudo)
	  image [TARGET]  build the image of TARGET (amd64, arm64, armv7, all, iso) into out/TARGET/
	  release [TARGET] add that system to out/release/, which machines upgrade from; writes no disk image
	  netboot [TARGET] that system as files for a PXE server of your own
	  dist [TARGET]   a whole release: out/release/, and all downloads with checksums in out/dist/
	  cairnctl [ARGS] compile out/cairnctl for this machine, and run it
	  run             build the image and boot it; see ./build.sh run --help
	  test [SET]      run the tests that each change must pass, or the set long or release
	  bench NAME      measure beside the peer: store, cluster, upgrade, fleet
	Try:
	  ./build.sh run --check     build, boot in QEMU, run a pod, fetch its page
	  ./build.sh run --native    the same root tree in namespaces, at full speed; with --fleet, a hub and three shops
	Outputs that take long are kept in ${CAIRN_CACHE:-~/.cache/cairn}.
	END
}

packages=(
	autoconf automake bc bison build-essential ca-certificates cloud-image-utils cpio debian-archive-keyring
	dosfstools dpkg-dev e2fsprogs flex git golang-go iproute2 iptables kmod libelf-dev liblz4-dev libseccomp-dev libsqlite3-dev
	libssl-dev libtool libuv1-dev mtools nftables ovmf pkg-config xz-utils zstd
)
case " $* " in *" arm"* | *" all "* | " test "*) packages+=( # for ARM
	bsdextrautils gcc-{aarch64-linux-gnu,arm-linux-gnueabihf} libc6-dev-{arm64,armhf}-cross qemu-efi-aarch64 u-boot-qemu
) ;;& " test "* | " deps all "*) packages+=(chromium cryptsetup-bin swtpm tang) ;; esac

say() { printf '==> %s\n' "$*"; }
fail() { printf 'build.sh: %s\n' "$*" >&2; exit 1; }

as_root() {
	if [ "$(id -u)" = 0 ]; then "$@"; elif command -v sudo >/dev/null; then sudo "$@"
	else fail "needs root or sudo to run: $*"; fi
}

missing() {
	local p
	for p in "${packages[@]}"; do
		if [ "$p" = golang-go ] && command -v go >/dev/null; then continue; fi # one's own Go will do
		dpkg-query -W -f '${db:Status-Abbrev}\n' "$p" 2>/dev/null | grep -q '^ii' || echo "$p"
	done
}

deps() {
	command -v apt-get >/dev/null || fail "builds on Debian 12 or 13; here apt-get is missing"
	local lacking && mapfile -t lacking < <(missing)
	if [ "${#lacking[@]}" -gt 0 ]; then
		say "deps: install ${lacking[*]}"
		as_root apt-get update -q
		as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${lacking[@]}"
	fi
	toolchain
}

# toolchain selects the Go release of go.mod's toolchain line. Go 1.21 and later fetch and run it by
# themselves. Debian 12's Go can only fetch it, as a module that is checked by its sum.
toolchain() {
	local want mod dir && want=$(awk '$1 == "toolchain" {print $2}' go.mod)
	export GOTOOLCHAIN=$want
	[ "$(go env GOVERSION)" = "$want" ] && return
	dir=${CAIRN_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/cairn}/$want
	if [ ! -x "$dir/bin/go" ]; then
		say "deps: fetch $want"
		mod=golang.org/toolchain@v0.0.1-$want.linux-$(dpkg --print-architecture)
		(cd "$(mktemp -d)" && GOFLAGS=-mod=mod GOTOOLCHAIN=local go mod download "$mod") ||
			fail "$want could not be fetched through the module proxy ($(go env GOPROXY)); check the network, or set GOPROXY"
		mkdir -p "${dir%/*}" && rm -rf "$dir.new" && cp -R "$(go env GOMODCACHE)/$mod" "$dir.new" && chmod -R u+w "$dir.new"
		chmod -R a+x "$dir.new/bin" "$dir.new/pkg/tool"
		find "$dir.new" -name _go.mod -execdir mv {} go.mod ';'
		mv "$dir.new" "$dir"
	fi
	export PATH="$dir/bin:$PATH" GOTOOLCHAIN=local
}

# program compiles a program of the source tree and becomes it.
program() {
	deps
	export GOFLAGS="-buildvcs=false -trimpath -gcflags=all=-dwarf=false" CGO_ENABLED=0
	say "compile $1" # without gRPC's trace, which makes it half as large again; GOGC saves a sixth of the time
	GOGC=400 GOMEMLIMIT=2GiB go build -tags grpcnotrace -o "out/${1##*/}" "$1"
	exec "out/${1##*/}" "${@:2}"
}

case "${1:-}" in
	deps) case "${2:-}" in -h | --help) echo "usage: ./build.sh deps: install by apt: ${packages[*]}" ;; *) deps ;; esac ;;
	image | release | netboot | dist) program ./pkg/build/mkimage "$@" ;;
	cairnctl) program ./pkg/cmd/cairnctl "${@:2}" ;;
	run | test | bench) program ./hack "$@" ;;
	-h | --help) usage ;;
	*) usage >&2; exit 2 ;;
esac
