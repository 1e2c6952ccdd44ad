import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { BenchMember } from "./bench-member.ts";
import { DISTANT_MS, withLatePuts } from "./distant-store.ts";
import { LoadGenerator } from "./load-generator.ts";
import type { Row } from "./rows.ts";

const FILE_BYTES = 200_000;
/** More writes would hide what the primary does once a second. */
const WRITE_EVERY_MS = 100;
const RATIO_MAX = 2;
const PEAK_BYTES_MAX = 350e6;

export interface SmallFilesSizes {
  readonly files: number;
  readonly writes: number;
}

/** What a write costs the primary's sidecar beside small extra files that never change. */
export async function smallFiles(
  root: string,
  newBucket: () => Promise<BucketConfig>,
  { files, writes }: SmallFilesSizes,
): Promise<Row[]> {
  const distant = async (count: number): Promise<Cost> =>
    withLatePuts(
      await newBucket(),
      () => DISTANT_MS,
      (bucket) => measure(root, bucket, { files: count, writes }),
    );
  const without = await distant(0);
  const { cpuMs, peakBytes } = await distant(files);
  const ratio = cpuMs / without.cpuMs;
  return [
    {
      what: `processor time of a write beside ${(files * FILE_BYTES) / 1e6} MB in ${files} small files`,
      against: `without them (${without.cpuMs.toFixed(1)} ms)`,
      measured: `${ratio.toFixed(2)}, at most ${(peakBytes / 1e6).toFixed(0)} MB of memory`,
      bound: `<= ${RATIO_MAX}, ${PEAK_BYTES_MAX / 1e6} MB`,
      holds: ratio <= RATIO_MAX && peakBytes <= PEAK_BYTES_MAX,
      figures: { cpuMs, withoutMs: without.cpuMs, peakBytes },
    },
  ];
}

interface Cost {
  /** For each write. */
  readonly cpuMs: number;
  readonly peakBytes: number;
}

async function measure(
  root: string,
  bucket: BucketConfig,
  { files, writes }: SmallFilesSizes,
): Promise<Cost> {
  const member = await BenchMember.create(`small-files-${files}`, root, bucket);
  const load = await LoadGenerator.create(member.directory);
  try {
    member.start(...load.command(member.database));
    await load.write(1, 1);
    for (let index = 0; index < files; index++) {
      writeFileSync(join(member.directory, `data/page.${index}`), randomBytes(FILE_BYTES));
    }
    // Until the files are in the log, and V8 has compiled the path of a write.
    await load.write(1, writes);
    const before = member.usage();
    for (let index = 0; index < writes; index++) {
      await Promise.all([load.write(1, 1), sleep(WRITE_EVERY_MS)]);
    }
    const { cpuSeconds, peakBytes } = member.usage();
    return { cpuMs: (1000 * (cpuSeconds - before.cpuSeconds)) / writes, peakBytes };
  } finally {
    await member.kill();
  }
}
