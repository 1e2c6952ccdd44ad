import type { ExtraFileListing } from "./files/extra-files.ts";
import { EXTRA_FILES } from "../../log/format/database-name.ts";
import { directoriesOf, type DatabaseLocation } from "./files/layout.ts";
import { checkExcluded, listDataDirectory, removeExcluded } from "./local-files.ts";
import { EXACT, TABLES_BEFORE_OPEN_MS, findDamage } from "./damage.ts";
import type { Position } from "../../log/format/entry.ts";
import type { Image } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { OPTIONS_BYTES_MAX, rewriteOptions } from "../../rocksdb/options-file.ts";
import { breakLink } from "./append-files.ts";
import { checkMatchesImage } from "./database/consistency.ts";
import { DiskImage } from "./disk-image.ts";
import { RUNS_MAX, type LocalState, type StateStore, identitiesIn } from "./local-state.ts";
import type { ReplicaDeps, RunIdentity } from "./replica-deps.ts";
import { addRequiredWals } from "./required-wal.ts";
import { findTornWals, truncateTornWals } from "./torn-wals.ts";
import { removeLinks } from "./files/own-folders.ts";
import type { RemovedDatabases } from "./database/removed-databases.ts";
import { settledAtMs } from "./files/listing.ts";
import { isUnreadableDirectory } from "./files/unreadable-files.ts";

export interface PrepareForOpenInput {
  readonly replica: ReplicaDeps;
  readonly store: StateStore;
  readonly run: RunIdentity;
  /** The image at the claim. */
  readonly image: ImageState;
  readonly claim: Position;
  readonly epoch: number;
  readonly disk: DiskImage;
  /** True if the disk holds exactly the image, false if it is ahead of it. */
  readonly matchesImage: boolean;
  /** Of the state that was saved last. */
  readonly before:
    | Pick<LocalState, "image" | "identities" | "runs" | "shippedThroughMs">
    | undefined;
  readonly removed?: RemovedDatabases;
  readonly signal: AbortSignal;
}

/**
 * The image after this member's own claim. The claim discards an open group, but not the trims in
 * between.
 */
export function claimedImage(image: Image, claim: Position, epoch: number): ImageState {
  image.push({
    header: {
      version: 1,
      cluster: "",
      slot: claim.slot,
      epoch,
      kind: "claim",
      previous: "",
      writer: { member: "", nonce: "" },
      wallTimeMs: 0,
      more: false,
      sequences: [],
    },
    operations: [],
    position: claim,
    size: 0,
  });
  return image.state();
}

/**
 * Prepares the databases for the master: the files have the bytes of the log, no WAL or MANIFEST
 * has a second hard link, OPTIONS name only local directories, and the state names the new epoch.
 * Throws `LocalDamaged` and `ImageIncomplete` (corrupt).
 */
export async function prepareForOpen(input: PrepareForOpenInput): Promise<void> {
  const { replica, store, run, image, claim, epoch, disk, matchesImage, before } = input;
  checkExcluded(replica, image);
  const { fs, layout } = replica;
  if (matchesImage) await removeLinks(fs, replica.folders);
  await removeExcluded(replica, disk.own, image);
  const { databases, extraFiles } = await listDataDirectory(replica, image);
  if (matchesImage) await restoreAccess(input, extraFiles);
  for (const database of databases) await breakHardLinks(input, database);
  const identities = identitiesIn(image, before);
  const expectation = {
    ...(matchesImage ? EXACT : { isAhead: true, shippedThroughMs: before?.shippedThroughMs ?? 0 }),
    tablesMs: TABLES_BEFORE_OPEN_MS,
    removed: input.removed,
    identities,
  };
  replica.damage.throwIfAny(await findDamage(replica, image, expectation, input.signal));
  if (matchesImage) await checkMatchesImage(replica, image);
  else await truncateTornWals(replica, await findTornWals(fs, databases));
  await adaptForMaster(replica, disk, databases);
  // A removal that a power failure takes back would count as the master's write from now on. An
  // earlier run may have made it, so all directories are synced.
  for (const archive of directoriesOf(databases).map((each) => `${each}/archive`)) {
    if (!(await isUnreadableDirectory(fs, archive))) disk.directories.changed(archive);
  }
  for (const directory of [
    layout.layout.dataDirectory,
    ...directoriesOf(databases),
    ...extraFiles.flatMap(({ local, stat }) => (stat.kind === "directory" ? local : [])),
  ])
    disk.directories.changed(directory);
  await disk.sync();
  // The master's first write may leave the time of such a new file as it is.
  for (const { path, stat } of extraFiles)
    if (settledAtMs(stat.modifiedNs) >= replica.clock.wallMs())
      identities.delete(`${EXTRA_FILES}/${path}`);
  const runs = matchesImage ? [] : (before?.runs ?? []);
  await store.write({
    cluster: replica.reader.cluster.uid,
    member: run.member,
    runs: [run.nonce, ...runs.filter((nonce) => nonce !== run.nonce)].slice(0, RUNS_MAX),
    role: "primary",
    epoch,
    claim,
    bootId: run.bootId,
    image,
    identities,
    shippedThroughMs: 0,
  });
}

/**
 * If a file has lost a right of its owner on this standby, the master may fail. The term would also
 * ship that change, and then the master would fail on every member. Rights that were added stay,
 * because a kubelet adds them for `fsGroup`.
 */
async function restoreAccess(
  { image, disk }: PrepareForOpenInput,
  extraFiles: ExtraFileListing,
): Promise<void> {
  for (const { path, local, stat } of extraFiles) {
    const file = image.files.get(`${EXTRA_FILES}/${path}`);
    if (file?.permissions === undefined) continue;
    const hasLostRights = (file.permissions & ~stat.permissions & 0o700) !== 0;
    const hasOtherOwner = file.owner !== undefined && file.owner.uid !== stat.owner.uid;
    if (hasLostRights || hasOtherOwner) await disk.access.apply(local, file);
  }
}

/**
 * Gives every WAL and MANIFEST an inode of its own. The shipper's links are removed, other hard
 * links keep a copy.
 */
async function breakHardLinks(
  { replica, disk }: PrepareForOpenInput,
  database: DatabaseLocation,
): Promise<void> {
  const { fs, folders, logger } = replica;
  for (const directory of directoriesOf([database])) {
    if ((await fs.stat(directory))?.kind !== "directory") continue;
    for (const { name } of await fs.list(directory)) {
      const type = parseFileName(name)?.type;
      if (type !== "wal" && type !== "manifest") continue;
      const path = `${directory}/${name}`;
      const stat = await fs.stat(path);
      if (stat === undefined || stat.links <= 1) continue;
      const link = `${folders.links}/${database.name}/${name}`;
      if ((await fs.stat(link))?.inode === stat.inode) await fs.unlink(link);
      if (((await fs.stat(path))?.links ?? 1) <= 1) continue;
      logger.warn(
        { path },
        `${path} has another hard link; the database gets a copy, because RocksDB would change both`,
      );
      await breakLink(fs, disk.staging, disk.directories, path, disk.access);
    }
  }
}

/** Makes the files of an image fit for RocksDB on this machine. */
export async function adaptForMaster(
  replica: ReplicaDeps,
  disk: DiskImage,
  databases: readonly DatabaseLocation[],
): Promise<void> {
  await rewriteAllOptions(replica, disk, databases);
  await addRequiredWals(replica.fs, disk, databases);
}

/**
 * OPTIONS from another member may name its directories. RocksDB would read and delete the WALs
 * there.
 */
async function rewriteAllOptions(
  { fs, logger }: ReplicaDeps,
  disk: DiskImage,
  databases: readonly DatabaseLocation[],
): Promise<void> {
  for (const { path, walPath } of databases) {
    if ((await fs.stat(path))?.kind !== "directory") continue;
    for (const { name } of await fs.list(path)) {
      if (parseFileName(name)?.type !== "options") continue;
      const file = `${path}/${name}`;
      const stat = await fs.stat(file);
      const { bytes, changes } = rewriteOptions(
        await fs.readFile(file, OPTIONS_BYTES_MAX),
        walPath,
      );
      if (changes.length === 0) continue;
      await disk.staging.replace(disk.directories, file, bytes, stat ?? {});
      logger.info({ file, changes }, `removed another member's directories from ${file}`);
    }
  }
}
