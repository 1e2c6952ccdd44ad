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
const APPARMOR_PARSER = "/sbin/apparmor_parser";

/** Installs missing Debian packages. Throws if this machine can't run a local cluster. */
export async function installRequirements(say: (line: string) => void): Promise<void> {
  const unmet = [
    process.platform === "linux" ? [] : ["Linux"],
    process.getuid?.() === 0 ? [] : ["root"],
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
  if (!existsSync(CNI)) packages.push("containernetworking-plugins");
  // Without the parser, containerd can't load its default profile for the containers.
  if (hasAppArmor() && !existsSync(APPARMOR_PARSER)) packages.push("apparmor");
  return packages;
}

/** Returns whether the kernel has AppArmor enabled, and this process can see that. */
function hasAppArmor(): boolean {
  return existsSync("/sys/kernel/security/apparmor");
}
