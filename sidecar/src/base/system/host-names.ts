import { hostname, networkInterfaces } from "node:os";

/**
 * Returns what differs from machine to machine: the host's long and short name, and its addresses.
 */
export function hostNames(): string[] {
  const name = hostname();
  return [name, name.replace(/\..*/, ""), ...hostAddresses()];
}

/** Returns this machine's IP addresses except loopback, or none if they can't be listed. */
function hostAddresses(): string[] {
  try {
    const addresses = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
    return addresses.filter(({ internal }) => !internal).map(({ address }) => address);
  } catch {
    // A sandbox may forbid netlink sockets. The master can't list the addresses there either.
    return [];
  }
}
