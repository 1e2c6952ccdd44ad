import type { ReadEntry } from "../../log/format/entry.ts";

// A canary that fails says so in its release. So the verdict outlives its pod, and every
// other member can report it to the operator (docs/decisions/0035).

const PREFIX = "the canary failed: ";

export interface FailedCanary {
  readonly member: string;
  readonly epoch: number;
  readonly reason: string;
}

export function canaryReason(reason: string): string {
  return `${PREFIX}${reason}`;
}

export function failedCanaryIn({ header, operations }: ReadEntry): FailedCanary | undefined {
  const { kind, epoch, writer } = header;
  const failure = operations.findLast((operation) => operation.type === "failure");
  if (kind !== "release" || failure?.member !== writer.member) return undefined;
  if (!failure.reason.startsWith(PREFIX)) return undefined;
  return { member: writer.member, epoch, reason: failure.reason.slice(PREFIX.length) };
}
