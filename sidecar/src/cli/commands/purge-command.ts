import { MetaMasterError } from "../../base/errors.ts";
import { describeEntry } from "../../log/purge/fence.ts";
import { purge, type Purged } from "../../log/purge/purge-cluster.ts";
import { SETTLE_MS_MIN } from "../../log/deletion-check.ts";
import { noCluster, surveyPrefix, type Survey } from "../../log/purge/survey.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import { openLiveness } from "../../app/open-liveness.ts";
import { openStore } from "../../app/store.ts";
import type { LoadedConfig } from "../../config/load-config.ts";
import { approximateSize } from "../../config/units.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

export interface PurgeOptions {
  readonly yes?: boolean;
  readonly evenIfAlive?: boolean;
  readonly ifExists?: boolean;
}

const POLL_MS = 1000;
const PARALLEL = 16;
/** An abandoned attempt of one of these may still take effect later. */
const WRITES: ReadonlySet<string> = new Set(["putIfAbsent", "put", "delete"]);
const OBJECTS_PER_LINE = 10_000;

/** Deletes the cluster, or shows what would be deleted. */
export async function purgeCommand(
  context: CommandContext,
  options: PurgeOptions,
): Promise<number> {
  const { config } = await context.config();
  const { system, logger, signal, console } = context;
  const { clock } = system;
  let retriedWrites = 0;
  const countWrite = (operation: string): void => {
    if (WRITES.has(operation)) retriedWrites += 1;
  };
  const store = await openStore(config, system, logger, {
    onCall: () => undefined,
    retried: countWrite,
    repeated: countWrite,
  });
  const { liveness, close } = await openLiveness(config, system);
  try {
    const bucket = store.steady;
    const survey = await surveyPrefix(bucket, signal);
    await expectOwn(survey, config, system);
    if (survey.identity === undefined && !options.ifExists) throw noCluster(survey);
    if (!options.yes || survey.identity === undefined) {
      console.result(plain(survey, undefined), () => surveyText(survey));
      return exitCodes.ok.code;
    }
    const startMs = clock.monotonicMs();
    let reported = 0;
    const onDeleted = (objects: number, bytes: number): void => {
      if (objects - reported < OBJECTS_PER_LINE) return;
      reported = objects;
      console.note(
        `deleted ${objects} of about ${survey.objects} objects, ${approximateSize(bytes)}`,
      );
    };
    const { lease } = config.election;
    const purgeConfig = {
      evenIfAlive: options.evenIfAlive ?? false,
      by: config.member,
      leaseMs: lease,
      pollMs: POLL_MS,
      settleMs: Math.max(lease, SETTLE_MS_MIN),
      parallel: PARALLEL,
    };
    const deps = {
      bucket,
      clock,
      logger,
      liveness,
      onDeleted,
      retryCount: () => retriedWrites,
    };
    const purged = await purge(survey, purgeConfig, deps, signal);
    const seconds = (clock.monotonicMs() - startMs) / 1000;
    console.result({ ...plain(survey, purged), seconds }, () => purgedText(survey, purged));
    return exitCodes.ok.code;
  } finally {
    close();
    await store.single.close();
  }
}

/** On a member's machine, the bucket must hold the cluster that the data directory belongs to. */
async function expectOwn(
  { identity, url }: Survey,
  { dataDirectory }: LoadedConfig["config"],
  { fs }: CommandContext["system"],
): Promise<void> {
  const found = await new StateStore(fs, new LocalFolders(dataDirectory)).read();
  if (found.found !== "state" || identity === undefined || found.state.cluster === identity.uid)
    return;
  throw new MetaMasterError(
    "ForeignCluster",
    `${url} holds the cluster ${identity.uid}, but ${dataDirectory} belongs to ${found.state.cluster}. Nothing was deleted.`,
    {
      details: { found: identity.uid, expected: found.state.cluster },
      hint: "Check `bucket.url`. To delete that cluster anyway, run the command with an empty `dataDirectory`.",
    },
  );
}

function plain(
  { url, identity, deletionStarted, end, objects, bytes, others }: Survey,
  purged: Purged | undefined,
): object {
  const { member } = end.header?.writer ?? {};
  return {
    url,
    cluster: identity?.uid,
    begunBefore: deletionStarted,
    lastSlot: end.slot,
    lastWriter: member,
    lastWritten: end.header && new Date(end.header.wallTimeMs).toISOString(),
    found: { objects, bytes },
    ...(purged === undefined ? {} : { deleted: purged }),
    left: others,
  };
}

function surveyText(survey: Survey): string {
  const { url, identity, deletionStarted, end, objects, bytes } = survey;
  if (identity === undefined)
    return [`${url} holds no cluster: nothing to delete`, ...otherObjectsText(survey)].join("\n");
  return [
    `${url} holds the cluster ${identity.uid}, created ${identity.createdAt}${deletionStarted ? "; an interrupted purge has deleted part of it" : ""}`,
    `last entry    ${end.header === undefined ? (end.fenced ? "the end mark of a purge" : "-") : describeEntry(end.header)}`,
    `would delete  ${objects} objects, ${approximateSize(bytes)}`,
    ...otherObjectsText(survey),
    "Nothing was deleted. Add --yes to delete it; this can't be undone unless the bucket keeps old versions.",
  ].join("\n");
}

function purgedText(survey: Survey, { objects, bytes }: Purged): string {
  const uid = survey.identity?.uid ?? "";
  return [
    `deleted the cluster ${uid} from ${survey.url}: ${objects} objects, ${approximateSize(bytes)}`,
    ...otherObjectsText(survey),
  ].join("\n");
}

function otherObjectsText({ others: { keys, count, whole } }: Survey): string[] {
  if (count === 0) return [];
  const atLeast = whole ? "" : "at least ";
  const hidden = count - keys.length;
  return [
    `not deleted, because they don't belong to MetaMaster: ${atLeast}${count} objects`,
    ...keys.map((key) => `  ${key}`),
    ...(hidden > 0 ? [`  ... and ${atLeast}${hidden} more`] : []),
  ];
}
