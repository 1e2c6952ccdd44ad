import type { AwaitedFile } from "./status.ts";

/**
 * Returns two sentences for the user: which file's upload keeps the primary's new writes from
 * becoming durable, and what to do about it.
 */
export function describeAwaitedFile({ path, otherFiles }: AwaitedFile): string {
  const files = otherFiles === 0 ? path : `${path} and other files`;
  return `New writes become durable only after the upload of ${files}. If a failover doesn't need a file, add it to \`exclude\`.`;
}
