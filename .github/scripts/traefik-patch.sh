#!/usr/bin/env bash
# Moves Traefik to the newest patch release of its series, and the Gateway API to the release that this Traefik is built with.
# Neither is in go.mod, so Dependabot does not see them.
set -euo pipefail

pins=images/traefik/crds.yaml
traefik=github.com/traefik/traefik/v3
gateway=sigs.k8s.io/gateway-api

# field prints a field of what "go mod download" says about MODULE@VERSION. It runs outside our module, to leave go.sum alone.
field() { go -C / mod download -json "$2" | sed -n "s/^\t\"$1\": \"\(.*\)\",\?$/\1/p"; }

# pin sets the version of a module, and the checksum in the next line.
pin() {
	local sum
	sum=$(field Sum "$1@$2")
	sed -i "\|module: $1@|{s|@.*|@$2|;n;s|sum: .*|sum: $sum|}" $pins
}

old=$(sed -n "\|module: $traefik@|{s|.*@||p;q}" $pins)
new=$(field Version "$traefik@${old%.*}")
gomod=$(field GoMod "$traefik@$new")
pin $traefik "$new"
pin $gateway "$(awk -v module=$gateway '$1 == module {print $2}' "$gomod")"
git grep -lF "$old" overlay | xargs sed -i "/traefik/s/${old//./\\.}\b/$new/g"
echo "Traefik $new"
