import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { BenchMember, type BenchBucket } from "./bench-member.ts";
import { loadWhile } from "./http-load.ts";
import { timed, type Row } from "./rows.ts";

const VALUE = randomBytes(300).toString("hex");
const REJOIN_MS_MAX = 5000;

/**
 * A primary is killed after `seconds` of small writes, one in each entry. Measures the time from
 * its next start until it is a standby, and the same for a member with an empty disk.
 */
export async function rejoin(root: string, bucket: BenchBucket, seconds: number): Promise<Row[]> {
  const create = (name: string): Promise<BenchMember> =>
    BenchMember.create(`rejoin-${name}`, root, bucket, ["failover:", "  leaseDuration: 3s"]);
  const old = await create("old");
  const next = await create("next");
  const empty = await create("empty");
  try {
    old.startKeyValueMaster();
    await old.role("Primary");
    await join(next);
    let row = 0;
    const request = () => ({ method: "PUT", path: `/kv/row-${row++}`, body: VALUE }) as const;
    await loadWhile([old.masterUrl], 1, request, () => sleep(seconds * 1000));
    await old.kill();
    const entries = (await next.role("Primary")).position?.slot ?? 0;
    const rejoinMs = await join(old);
    const newMs = await join(empty);
    return [
      {
        what: `a killed primary is a standby again, after ${entries} entries`,
        against: `a new member (${(newMs / 1000).toFixed(2)} s)`,
        measured: `${(rejoinMs / newMs).toFixed(2)} (${(rejoinMs / 1000).toFixed(2)} s)`,
        bound: `<= 2, and <= ${REJOIN_MS_MAX / 1000} s`,
        holds: rejoinMs <= Math.min(2 * newMs, REJOIN_MS_MAX),
        figures: { rejoinMs, newMs, entries },
      },
    ];
  } finally {
    await Promise.all([old, next, empty].map((member) => member.kill()));
  }
}

function join(member: BenchMember): Promise<number> {
  return timed(async () => {
    member.startKeyValueMaster();
    await member.role("Standby");
  });
}
