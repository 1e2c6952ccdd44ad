import { environmentOf } from "../proc/processes.ts";

/**
 * Was this process started as the member's master, or by it? Also true for one that has outlived
 * its sidecar, unless `url` is given and was another. False if its environment can't be read.
 */
export function isMasterOf(
  { member, cluster }: { readonly member: string; readonly cluster: string },
  pid: number,
  url?: string,
): boolean {
  const environment = `\0${environmentOf(pid) ?? ""}`;
  // A user may set the first two for the command line.
  return [
    `\0METAMASTER_MEMBER=${member}\0`,
    `\0METAMASTER_CLUSTER=${cluster}\0`,
    "\0METAMASTER_EPOCH=",
    ...(url === undefined ? [] : [`\0METAMASTER_URL=${url}\0`]),
  ].every((variable) => environment.includes(variable));
}
