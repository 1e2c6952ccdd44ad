import { BufferPool } from "../../src/base/buffer-pool.ts";
import { isKind } from "../../src/base/errors.ts";
import { bytesSource } from "../../src/bucket/byte-source.ts";
import { decodeEntry, decodeEntryHeader, encodeEntry } from "../../src/log/format/entry-codec.ts";
import { LOG_PREFIX, type Operation, type ReadEntry } from "../../src/log/format/entry.ts";
import { GroupAssembler } from "../../src/log/format/mutable-file-set.ts";
import { StoreClock } from "../../src/log/store-clock.ts";
import { inlineCompression } from "../environment/sim-compression.ts";
import { onlyFaults, type PlantedBug } from "./planted-bug.ts";
import { overriding, patched, patchedGetter, withPutIfAbsent } from "./patching.ts";
import { longLived } from "../draw-profile.ts";
import type { Profile } from "../profile.ts";

/** An append checks that the slot is free, then writes it without a condition. */
export function appendWithoutPutIfAbsent(): PlantedBug {
  return {
    bucket: (bucket) =>
      withPutIfAbsent(bucket, async (key, body, call) => {
        if ((await bucket.head(key, call)) !== undefined) return "exists";
        await bucket.put(key, bytesSource(body), call);
        return "created";
      }),
  };
}

/** A member claims before the bucket conformance check has passed. */
export function claimBeforeConformanceCheck(): PlantedBug {
  return { replication: (deps) => ({ ...deps, conformance: { within: async () => true } }) };
}

/** A retried append has another timestamp, so its bytes differ. */
export function retryWithOtherBytes(): PlantedBug {
  return {
    bucket: (bucket) => {
      const tried = new Set<string>();
      return withPutIfAbsent(bucket, async (key, body, call) => {
        const again = tried.has(key) && key.startsWith(LOG_PREFIX);
        tried.add(key);
        if (!again) return await bucket.putIfAbsent(key, body, call);
        const { header, operations } = await decodeEntry(body, key, inlineCompression);
        const later = { ...header, wallTimeMs: header.wallTimeMs + 1 };
        const { bytes } = await encodeEntry({ header: later, operations }, inlineCompression);
        await bucket.putIfAbsent(key, bytes, call);
        return "created";
      });
    },
  };
}

/** After a lost response, any entry in the slot is taken for the own one. */
export function assumeOwnPut(): PlantedBug {
  return {
    adjust: (profile) => ({
      ...onlyFaults(profile, { partition: 3, freeze: 2 }),
      network: losingAnswers(profile),
    }),
    bucket: (bucket) => {
      const doubtful = new Set<string>();
      return withPutIfAbsent(bucket, async (key, body, call) => {
        try {
          const outcome = await bucket.putIfAbsent(key, body, call);
          return doubtful.has(key) ? "created" : outcome;
        } catch (error) {
          if (isKind(error, "transient")) doubtful.add(key);
          throw error;
        }
      });
    },
  };
}

/** A claim is written to the end of the log although the entries before it were not applied. */
export function claimWithoutFollowing(): PlantedBug {
  return {
    follower: (follower) => {
      let looks = 0;
      return overriding(follower, {
        poll: async (signal) => (looks++ % 40 < 8 ? await follower.poll(signal) : []),
      });
    },
    claim: (claim, reader) => async (from, epoch, signal) => {
      let end = from;
      for (;;) {
        const entry = await reader.next(end, signal);
        if (entry === undefined) return await claim(end, epoch, signal);
        // Preparing the disk for a master already refuses a file set that lacks a claim.
        if (entry.header.kind === "claim") return { outcome: "lost" };
        end = entry.position;
      }
    },
  };
}

/** The log of another cluster is followed, and claimed with the own uid. */
export function followForeignLog(): PlantedBug {
  return {
    adjust: (profile) => ({
      ...onlyFaults(profile, { crash: 3, wipe: 1 }),
      foreignMember: true,
      network: { ...profile.network, flippedShare: 0 },
    }),
    readsAs: async (cluster, bucket, signal) => {
      const { objects } = await bucket.list(LOG_PREFIX, { limit: 1, signal });
      const key = objects[0]?.key;
      const bytes =
        key === undefined ? undefined : await bucket.get(key, { maxBytes: 1e8, signal });
      return bytes === undefined
        ? cluster
        : { ...cluster, uid: decodeEntryHeader(bytes, "the first").cluster };
    },
  };
}

/** An incomplete group of entries is completed by the next primary. */
export function completeGroupAcrossClaim(): PlantedBug {
  const pending = new WeakMap<GroupAssembler, ReadEntry[]>();
  return {
    adjust: manyGroups,
    install: () => {
      const undoPush = patched(
        GroupAssembler.prototype,
        "push",
        () =>
          function (this: GroupAssembler, entry) {
            const { kind, more } = entry.header;
            if (kind === "claim") return [];
            if (kind !== "wal" && kind !== "checkpoint") return [entry];
            const group = [...(pending.get(this) ?? []), entry];
            pending.set(this, more ? group : []);
            return more ? [] : group;
          },
      );
      const undoOpen = patchedGetter(
        GroupAssembler.prototype,
        "open",
        (group) => (pending.get(group) ?? []).length > 0,
      );
      return () => {
        undoOpen();
        undoPush();
      };
    },
  };
}

/** Entries are applied without a check of their checksums, and sometimes a bit is flipped. */
export function applyUnverifiedEntries(): PlantedBug {
  return {
    reader: (reader, { random }) =>
      overriding(reader, {
        next: async (position, signal) => {
          const entry = await reader.next(position, signal);
          return entry === undefined || !random.chance(0.02) ? entry : damaged(entry);
        },
      }),
  };
}

function damaged(entry: ReadEntry): ReadEntry {
  const operations = entry.operations.map((operation): Operation => {
    if (operation.type !== "append") return operation;
    const bytes = operation.bytes.slice();
    bytes[0] = (bytes[0] ?? 0) ^ 1;
    return { ...operation, bytes };
  });
  return { ...entry, operations };
}

/** A buffer is reused for the next entry while the last one is still being sent. */
export function reuseBufferInFlight(): PlantedBug {
  return {
    adjust: (profile) => ({
      ...onlyFaults(profile, { partition: 2 }),
      network: losingAnswers(profile),
    }),
    install: () =>
      patched(
        BufferPool.prototype,
        "take",
        (take) =>
          function (this: BufferPool, length) {
            const loan = take.call(this, length);
            loan.release();
            return { ...loan, release: () => undefined };
          },
      ),
  };
}

/** The collector trims claims like other slots. */
export function trimClaims(): PlantedBug {
  return { adjust: longLived, collectorFileSet: (fileSet) => ({ ...fileSet, claims: [] }) };
}

/** The grace period before a deletion is measured with the wall clock. */
export function gracePeriodByWallClock(): PlantedBug {
  return {
    adjust: (profile) => ({ ...longLived(profile), faults: { clock: 1 }, faultEveryMs: 15_000 }),
    collectorClock: (clock) => overriding(clock, { monotonicMs: () => clock.wallMs() }),
  };
}

/** The retention window follows the clock of the primary alone. */
export function retentionByWallClock(): PlantedBug {
  return {
    scenario: "Retention",
    install: () => patched(StoreClock.prototype, "nowMs", () => () => Infinity),
  };
}

function manyGroups(profile: Profile): Profile {
  const { ship } = profile;
  const { master } = profile;
  return {
    ...profile,
    ship: { ...ship, entryBodyBytesMax: 16_384 },
    faultEveryMs: 300,
    master: { ...master, workload: { ...master.workload, hugeShare: 0.5, hugeBytes: 60_000 } },
  };
}

function losingAnswers({ network }: Profile): Profile["network"] {
  return { ...network, lostResponseShare: 0.15, lateShare: 0.05, lateMsMax: 5000, deadlineMs: 200 };
}
