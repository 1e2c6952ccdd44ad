#!/bin/sh
# npm runs this script before it packs the clone, also for `npm install GIT_URL`. It builds what
# `make install` installs, into the folder that package.json lists in `files`.
set -e

# `make deps` wants only the dependencies. So does the `npm install` that npm runs in its clone of a
# git URL, after which it runs this script again (docs/private-apis.md).
[ -z "$METAMASTER_DEPS_ONLY$_PACOTE_NO_PREPARE_" ] || exit 0

# That inner `npm install` inherits --global, and so links the package's folder to the clone. npm
# would unpack the package through the link, and then delete the clone.
folder=$npm_config_global_prefix/lib/node_modules/metamaster
if [ "$npm_config_global" = true ] && [ "$npm_package_resolved" -ef . ] && [ -L "$folder" ] && [ "$folder" -ef . ]; then
  rm "$folder"
  mkdir "$folder"
fi
unset npm_config_global npm_config_location npm_config_prefix

# Without the C programs, the default settings can't protect a master.
if ! command -v make >/dev/null || ! echo 'int main(void) { return 0; }' | ${CC:-cc} -x c -static-pie -o /dev/null - 2>/dev/null; then
  echo "MetaMaster's installation needs make, a C compiler and a static libc. Install the packages make, gcc and libc6-dev (Debian, Ubuntu) or make, gcc and glibc-static (Fedora), and try again." >&2
  exit 1
fi

make install PREFIX=dist/npm >/dev/null
