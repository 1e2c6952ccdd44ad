import { environmentOf } from "../proc/processes.ts";

/**
 * Returns whether the environment variables of a process show that it is this member's master, or
 * was started by that master. This includes a master that has outlived its sidecar. If `url` is
 * given, METAMASTER_URL must match too. Returns false if the environment can't be read.
 */
export function isMasterOf(
  { member, cluster }: { readonly member: string; readonly cluster: string },
  pid: number,
  url?: string,
): boolean {
  const environment = `\0${environmentOf(pid) ?? ""}`;
  // The first two are not enough, because a user may set them for the command line.
  return [
    `\0METAMASTER_MEMBER=${member}\0`,
    `\0METAMASTER_CLUSTER=${cluster}\0`,
    "\0METAMASTER_EPOCH=",
    ...(url === undefined ? [] : [`\0METAMASTER_URL=${url}\0`]),
  ].every((variable) => environment.includes(variable));
}
