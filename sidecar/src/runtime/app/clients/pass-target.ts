import { networkInterfaces } from "node:os";
import { addressesOf } from "../../../base/system/last-addresses.ts";
import type { NextPrimary } from "../../../member/switchover/next-primary.ts";
import {
  EVERYWHERE,
  formatAddress,
  isLoopback,
  parseAddress,
  type Address,
} from "../../config/address.ts";
import type { PassTarget } from "../../durability/native-replies.ts";
import type { ReplyProxyConfig } from "../../durability/reply-proxy.ts";

const ANY_HOSTS: ReadonlySet<string> = new Set([EVERYWHERE, "0.0.0.0", "::"]);

/**
 * Returns the address of the new primary's proxy that corresponds to the proxy `own` of this
 * member, whose proxies are `all`. Throws if there is none that this member could use.
 *
 * Proxies correspond if their masters have the same port. On machines, members may also use
 * different ports, and then the order counts. In pods, another port means another pod template.
 */
export function counterpartOf(
  own: ReplyProxyConfig,
  all: readonly ReplyProxyConfig[],
  { proxies, peerAddress }: NextPrimary,
  isInPod: boolean,
): Address {
  const samePort = proxies.filter(({ masterPort }) => masterPort === own.master.port);
  const mayUseOrder = !isInPod && proxies.length === all.length;
  const byOrder = mayUseOrder ? proxies[all.indexOf(own)] : undefined;
  const other = samePort.length === 1 ? samePort[0] : byOrder;
  if (other === undefined) throw new Error(`it has no proxy for the port ${own.master.port}`);

  const peerHost = parseAddress(peerAddress, 1)?.host ?? "";
  if (isLoopback(other.host) && !isLoopback(peerHost) && !isOwnAddress(peerHost)) {
    throw new Error(`its proxy listens only on ${other.host}`);
  }
  return { host: ANY_HOSTS.has(other.host) ? peerHost : other.host, port: other.port };
}

/**
 * Looks up the IP addresses of another member's proxy. Rejects if there are none, or if one leads
 * to this member's own proxy, which listens at `listen`.
 */
export async function resolveTarget(target: Address, listen: Address): Promise<PassTarget> {
  const ips = await addressesOf(target.host);
  const own = ANY_HOSTS.has(listen.host) ? undefined : await addressesOf(listen.host);
  if (target.port === listen.port && ips.some((ip) => own?.includes(ip) ?? isOwnAddress(ip))) {
    throw new Error(`${formatAddress(target)} is the address of this member's own proxy`);
  }
  return { ips, port: target.port };
}

function isOwnAddress(host: string): boolean {
  const own = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? []);
  return isLoopback(host) || own.some(({ address }) => address === host);
}
