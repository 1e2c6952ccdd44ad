import type { AwaitedFile } from "./status.ts";

/** Says which file delays a primary's writes, and what to do. The result is two sentences. */
export function describeAwaitedFile({ path, otherFiles }: AwaitedFile): string {
  const files = otherFiles === 0 ? path : `${path} and other files`;
  return `New writes become durable only after the upload of ${files}. If a failover doesn't need a file, add it to \`exclude\`.`;
}
