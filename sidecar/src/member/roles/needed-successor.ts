import type { MemberContext } from "../member-context.ts";

/**
 * Returns whether this member is the successor of a primary that may lack the bucket, and so
 * depends on this member's grants and tail. The naming is on the disk only at such times, and it
 * counts only while this process keeps or resumes its connection. Returns false if the disk can't
 * be read.
 */
export async function isNeededSuccessor({
  config,
  deps,
  link,
}: Pick<MemberContext, "config" | "deps" | "link">): Promise<boolean> {
  if (link.current === undefined) return false;

  // The naming also stays if the primary is lost. That is no outage once the log can be read.
  const isPrimaryCutOff = deps.clock.monotonicMs() - link.cutOffMs < config.leaseMs;
  if (!isPrimaryCutOff && link.host?.isLogLate() === false) return false;

  const stored = await deps.naming.read().catch(() => undefined);
  return stored !== undefined && stored.connection === link.current?.id;
}
