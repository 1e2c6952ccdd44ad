import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { until } from "../../e2e/tools/wait.ts";
import { LinkedMember, type LinkedSizes } from "./linked-member.ts";
import type { Row } from "./rows.ts";

const UPLOADED_MAX = 1.1;

/** A member adopts a database, and is killed after two thirds of the first upload. */
export async function adoption(
  root: string,
  bucket: BucketConfig,
  sizes: LinkedSizes,
): Promise<Row[]> {
  const settings = ["bootstrap: { type: Adopt }", "failover: { leaseDuration: 3s }"];
  const adopter = await LinkedMember.create("adopter", root, bucket, sizes, settings);
  const { member, link } = adopter;
  try {
    await adopter.fill(sizes);
    const databaseBytes = [...adopter.tables().values()].reduce((sum, bytes) => sum + bytes, 0);
    link.bytesPerSecond = sizes.bytesPerSecond;
    adopter.start();
    await until("two thirds are uploaded", () => link.traffic().upBytes > (databaseBytes * 2) / 3, {
      intervalMs: 10,
      timeoutMs: 300_000,
    });
    await member.kill();
    adopter.start();
    const isAcknowledged = (): Promise<boolean> =>
      adopter.request("PUT", "/kv/row").then(
        () => true,
        () => false,
      );
    await until("a write is acknowledged", isAcknowledged, { timeoutMs: 300_000 });
    await member.checkpoint();
    const { upBytes } = link.traffic();
    return [
      {
        what: "first upload with a restart after two thirds: uploaded bytes",
        against: `the database (${(databaseBytes / 1e6).toFixed(0)} MB in ${sizes.tables} tables)`,
        measured: (upBytes / databaseBytes).toFixed(2),
        bound: `<= ${UPLOADED_MAX}`,
        holds: upBytes <= UPLOADED_MAX * databaseBytes,
        figures: { upBytes, databaseBytes },
      },
    ];
  } finally {
    await adopter.end();
  }
}
