#!/bin/sh
# Starts MetaMaster with the Node.js of this archive. Works through a symbolic link too.
self=$(readlink -f "$0") || exit 1
exec "${self%/bin/*}/lib/node" "${self%/bin/*}/lib/app/sidecar/bin/metamaster.js" "$@"
