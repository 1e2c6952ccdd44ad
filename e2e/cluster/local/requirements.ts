import { existsSync } from "node:fs";
import { aptInstall, onPath } from "../../tools/apt.ts";

/** The Debian package of each program. */
const PACKAGES: Readonly<Record<string, string>> = {
  containerd: "containerd",
  runc: "runc",
  iptables: "iptables",
  nft: "nftables",
  conntrack: "conntrack",
  socat: "socat",
  ethtool: "ethtool",
  busybox: "busybox-static",
  openssl: "openssl",
  ip: "iproute2",
  nsenter: "util-linux",
  pgrep: "procps",
  gcc: "gcc",
};
const CNI = "/usr/lib/cni/bridge";

/** Installs missing Debian packages. Throws if this machine can't run a local cluster. */
export async function installRequirements(say: (line: string) => void): Promise<void> {
  const unmet = [
    process.platform === "linux" ? [] : ["Linux"],
    process.getuid?.() === 0 ? [] : ["root"],
    existsSync("/sys/fs/cgroup/freezer") ? [] : ["cgroup v1"],
  ].flat();
  if (unmet.length > 0) {
    throw new Error(
      `The local cluster needs ${unmet.join(" and ")}, so use kind here: see "On your laptop" in docs/guides/quick-start.md.`,
    );
  }
  const lacking = missingClusterPackages();
  if (lacking.length === 0) return;
  say(`installing Debian packages: ${lacking.join(" ")} ...`);
  const problem = await aptInstall(lacking);
  const still = missingClusterPackages();
  if (still.length === 0) return;
  throw new Error(
    `Can't start a local cluster: install the Debian packages ${still.join(" ")} (${problem ?? "apt-get did not install them"})`,
  );
}

/** The Debian packages that a local cluster needs, and that this machine lacks. */
export function missingClusterPackages(): string[] {
  const packages = Object.entries(PACKAGES).flatMap(([program, name]) =>
    onPath(program) === undefined ? [name] : [],
  );
  return existsSync(CNI) ? packages : [...packages, "containernetworking-plugins"];
}
