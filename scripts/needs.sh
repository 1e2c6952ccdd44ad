#!/bin/sh
# `needs.sh TARGET NEED...` ends with one sentence if this machine lacks what `make TARGET` needs.
target=$1
shift
fail() {
  echo "\`make $target\` needs $1." >&2
  exit 1
}
has() { command -v "$1" > /dev/null; }

for need; do
  case $need in
    node)
      has node || fail "Node.js 20 or later: install it with your package manager"
      version=$(node --version)
      major=${version%%.*}
      [ "${major#v}" -ge 20 ] || fail "Node.js 20 or later, and this is $version: install a newer one"
      has npm || fail "npm, which some systems package apart from Node.js: install the package npm"
      ;;
    linux)
      [ "$(uname -s)" = Linux ] || fail "Linux: run it in the devcontainer or in a virtual machine"
      getconf GNU_LIBC_VERSION > /dev/null 2>&1 ||
        fail "a Linux with glibc, such as Debian or Fedora: run it in the devcontainer"
      case $(uname -m) in
        x86_64 | aarch64) ;;
        *) fail "an amd64 or arm64 processor, and this is $(uname -m): use another machine" ;;
      esac
      ;;
    rocksdb)
      why=$(node -e 'try { require("rocksdb-native") } catch (error) {
        console.log((error.cause ?? error).message.split("\n")[0]); process.exit(1) }') && continue
      case $why in
        libatomic.so*) fail "libatomic for its RocksDB: install the package libatomic1 (Debian, Ubuntu) or libatomic (Fedora)" ;;
        *) fail "a system as new as Debian 12 or Ubuntu 22.04 for its RocksDB ($why): run it in the devcontainer" ;;
      esac
      ;;
    amd64) [ "$(uname -m)" = x86_64 ] || fail "an amd64 processor: run \`make test\` here, and leave the rest to CI" ;;
    debian) has apt-get || fail "Debian's packages: run it in the devcontainer" ;;
    root) [ "$(id -u)" = 0 ] || fail "root: run it with sudo, best in the devcontainer or in a virtual machine" ;;
    go) has go || fail "Go 1.24.5 or later to build its tools: install Go, and add it to PATH" ;;
    *) has "$need" || fail "$need: install it, and add it to PATH" ;;
  esac
done
