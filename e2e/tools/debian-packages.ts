import { existsSync, globSync } from "node:fs";
import { onPath } from "./apt.ts";
import { ARM64_COMPILER, ARM64_EMULATOR, ARM64_ROOT } from "./arm64.ts";

/**
 * Each package that the tests need, with a program, a library or a path that shows that it is
 * there.
 */
const PACKAGES = {
  "rocksdb-tools": "ldb",
  "librocksdb-dev": "/usr/include/rocksdb/db.h",
  "g++": "g++",
  "musl-tools": "musl-gcc",
  "gcc-aarch64-linux-gnu": ARM64_COMPILER,
  "libc6-dev-arm64-cross": `${ARM64_ROOT}/include`,
  "qemu-user": ARM64_EMULATOR,
  "default-jdk-headless": "javac",
  // The package rustc of Debian 12 is too old.
  "rustc-web": "rustc",
  maven: "mvn",
  "python3-pip": "pip3",
  chromium: "chromium",
  curl: "curl",
  haproxy: "haproxy",
  "redis-tools": "redis-cli",
  fish: "fish",
  zsh: "zsh",
  "busybox-static": "busybox",
  e2fsprogs: "mkfs.ext4",
  iproute2: "ip",
  nftables: "nft",
  openssl: "openssl",
  "libcap2-bin": "setcap",
  strace: "strace",
  systemd: "systemd-analyze",
  // For MariaDB. libaio-dev brings libaio1, which Debian 13 has renamed to libaio1t64.
  "libaio-dev": "libaio.so.1*",
  liburing2: "liburing.so.2",
  libnuma1: "libnuma.so.1",
  libsnappy1v5: "libsnappy.so.1",
  libmariadb3: "libmariadb.so.3",
};

function isPresent(file: string): boolean {
  if (file.includes(".so.")) return globSync(`/usr/lib/*-linux-gnu/${file}`).length > 0;
  return file.startsWith("/") ? existsSync(file) : onPath(file) !== undefined;
}

/** The packages that `make test-tools` would install. */
export function missingPackages(): string[] {
  return Object.entries(PACKAGES).flatMap(([name, file]) => (isPresent(file) ? [] : [name]));
}
