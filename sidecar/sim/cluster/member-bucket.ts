import type { Clock } from "../../src/base/clock.ts";
import type { Bucket } from "../../src/bucket/bucket.ts";
import { hedged } from "../../src/bucket/hedged-bucket.ts";
import { retrying } from "../../src/bucket/retrying-bucket.ts";
import { OwnObjects } from "../../src/log/own-objects.ts";
import { Strays } from "../../src/log/strays.ts";
import { repeatAfterMs } from "../../src/election/lease-times.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Profile } from "../profile.ts";

/**
 * With retries and without objects of other programs. The deadlines are short, unless the run tests
 * those of production.
 */
export function retriedBucket(
  bucket: Bucket,
  clock: Clock,
  { random, profile }: { readonly random: SeededRandom; readonly profile: Profile },
): Bucket {
  const policy = {
    attempt: { callMs: 600, minBytesPerSecond: 1_000_000 },
    totalMs: 2 * profile.leaseMs,
    backoff: { minMs: 10, maxMs: 300, jitter: 1 },
  };
  const retried = retrying(bucket, {
    clock,
    random,
    policy: profile.scenario === "Hanging" ? undefined : policy,
    onRetry: () => undefined,
  });
  return new OwnObjects(retried, new Strays());
}

export function withHedges(bucket: Bucket, clock: Clock, { leaseMs }: Profile): Bucket {
  return hedged(bucket, {
    clock,
    repeatMsMax: repeatAfterMs(leaseMs),
    onRepeat: () => undefined,
  });
}
