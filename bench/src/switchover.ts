import { mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { compare, Writer } from "../../examples/demo/writer.ts";
import { createMembers, prepare, switchOver, untilWritten } from "./compaction.ts";
import type { LinkedSizes } from "./linked-member.ts";
import { median, type Row } from "./rows.ts";

const RATIO_MAX = 1.3;
const WRITE_INTERVAL_MS = 10;

/**
 * Measures one client's pause in switchovers, in turns without and with a RocksDB checkpoint in the
 * data directory. Throws if an acknowledged row is lost.
 */
export async function switchover(
  root: string,
  bucket: BucketConfig,
  sizes: LinkedSizes,
  rounds: number,
): Promise<Row[]> {
  const folder = mkdtempSync(join(root, "switchover-"));
  const [first, second] = await createMembers(folder, bucket, { ...sizes, detectionMs: 5000 });
  const writer = new Writer(() => [first.masterUrl, second.masterUrl], WRITE_INTERVAL_MS);
  const withoutMs: number[] = [];
  const withMs: number[] = [];
  let scene = { primary: first, standby: second, writer };
  const measure = async (): Promise<number> => {
    await prepare(scene, {});
    await untilWritten(scene);
    writer.takeGapMs();
    await switchOver(scene);
    scene = await untilWritten(scene);
    return writer.takeGapMs();
  };
  try {
    await first.fill(sizes);
    first.start();
    writer.start();
    await untilWritten(scene);
    for (let round = 0; round < rounds; round++) {
      withoutMs.push(await measure());
      await scene.primary.request("POST", "/checkpoint");
      withMs.push(await measure());
      rmSync(`${scene.primary.member.database}-checkpoint`, { recursive: true });
    }
    const { missing, wrong } = await compare(scene.primary.masterUrl, new Set(writer.acknowledged));
    const lost = [...missing, ...wrong];
    if (lost.length > 0) throw new Error(`Rows are lost: ${lost.slice(0, 20).join()}`);
  } finally {
    await Promise.all([writer.stop(), first.end(), second.end()]);
  }
  const ratio = median(withMs) / median(withoutMs);
  const megabytes = (sizes.tables * sizes.tableBytes) / 1e6;
  return [
    {
      what: `pause of a switchover with a RocksDB checkpoint of ${megabytes} MB`,
      against: `without one (${(median(withoutMs) / 1000).toFixed(2)} s)`,
      measured: `${ratio.toFixed(2)} (${(median(withMs) / 1000).toFixed(2)} s)`,
      bound: `<= ${RATIO_MAX}`,
      holds: ratio <= RATIO_MAX,
      figures: { withoutMs, withMs },
    },
  ];
}
