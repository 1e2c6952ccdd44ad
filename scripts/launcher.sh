#!/bin/sh
# `make build` copies this file to dist/bin/metamaster. It starts the build with the clone's Node.js.
self=$(readlink -f "$0") || exit 1
clone=${self%/dist/bin/*}
exec "$clone/node_modules/node/bin/node" "$clone/sidecar/bin/metamaster.js" "$@"
