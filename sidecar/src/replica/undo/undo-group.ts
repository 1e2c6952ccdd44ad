import { MetaMasterError } from "../../base/errors.ts";
import { chunkLength, patchBytes } from "../../log/format/chunks.ts";
import {
  MIB,
  type Chunk,
  type ChunkChange,
  type ReplicatedPath,
  type Operation,
  type UndoneTo,
} from "../../log/format/entry.ts";
import { accessOf, differentFiles } from "../../log/format/mutable-file-set.ts";
import {
  databaseOfCurrentFile,
  type AppendFile,
  type ChunkedFile,
  type ReplicatedFile,
  type FileSet,
} from "../../log/format/file-set.ts";
import { targetText } from "../../log/format/undos.ts";
import type { EntrySizer } from "../../log/entry-sizer.ts";
import type { Draft } from "../../log/log-types.ts";
import { FileSetBuilder } from "../disk/file-set-builder.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { TableFetcher } from "../disk/table-fetch.ts";
import { EntryBatcher } from "../ship/append/entry-batcher.ts";
import type { UndoFileSet } from "./undo-plan.ts";

/** The most patches in one change of a chunk, because the format counts them in one byte. */
const PATCHES_MAX = 255;
/** An operation with more than one chunk has about this many bytes at most. */
const PATCH_OPERATION_BYTES = MIB;
/** The estimated overhead of encoding one chunk or one patch. */
const CHANGE_BYTES = 512;

export interface UndoGroupDeps {
  /** The temporary replica into which the target's WALs and MANIFESTs were downloaded. */
  readonly copy: ReplicaDeps;
  readonly fetcher: TableFetcher;
  readonly bodyBytesMax: number;
  readonly sizer?: EntrySizer | undefined;
  /** Appends an entry to the log, and resolves when it is durable. */
  readonly append: (draft: Draft) => Promise<unknown>;
}

/**
 * Appends one group of entries, which take effect together, that removes every file of `current`
 * and adds those of `target`. An invalid group would halt every member. So each entry is applied to
 * a copy of the file set first, and the last one is appended only if the result equals the target.
 */
export async function appendUndoGroup(
  deps: UndoGroupDeps,
  current: FileSet,
  { fileSet: target, to }: UndoFileSet,
  signal: AbortSignal,
): Promise<void> {
  const builder = new FileSetBuilder(deps.copy, current);
  const undo = { type: "undo", ...to, replaced: current.position.slot } as const;
  let { slot } = current.position;
  const append = async (filled: Draft): Promise<void> => {
    const draft = filled.more ? filled : { ...filled, operations: [...filled.operations, undo] };
    applyDraft(builder, draft, ++slot);
    const [wrong] = draft.more ? [] : differentFiles(builder.fileSet, target);
    if (wrong !== undefined) throw copyDiffers(wrong, to);
    await deps.append(draft);
  };

  const config = { kind: "checkpoint", bodyBytesMax: deps.bodyBytesMax } as const;
  const sink = {
    append,
    get bodyBytesTarget() {
      return deps.sizer?.bodyBytes;
    },
  };
  const batcher = new EntryBatcher(sink, config);

  for (const file of current.files.keys()) await batcher.add({ type: "remove", file });
  // A directory comes before its files.
  for (const [path, file] of [...target.files].toSorted(([a], [b]) => (a < b ? -1 : 1))) {
    const database = databaseOfCurrentFile(path) ?? "";
    const last = target.sequences.get(database);
    // The range of sequence numbers is empty, because the group has no new writes.
    const sequences =
      last === undefined ? undefined : { database, first: `${BigInt(last) + 1n}`, last };
    for await (const operation of operationsOf(deps, [path, file], signal)) {
      await batcher.add(operation, { sequences });
    }
  }
  await batcher.close();
}

/**
 * Applies a draft to the builder's file set in memory, as if it were the entry in `slot`. Throws if
 * the entry is invalid.
 */
function applyDraft(builder: FileSetBuilder, draft: Draft, slot: number): void {
  const { kind, more, sequences, operations } = draft;
  const { epoch } = builder.fileSet;
  const unused = { cluster: "", previous: "", writer: { member: "", nonce: "" }, wallTimeMs: 0 };
  builder.push({
    header: { version: 1, slot, epoch, kind, more, sequences, ...unused },
    operations,
    position: { slot, chain: "" },
    size: 0,
  });
}

/** Yields the log operations that create one file or directory of the undo's target. */
async function* operationsOf(
  deps: UndoGroupDeps,
  [path, file]: readonly [ReplicatedPath, ReplicatedFile],
  signal: AbortSignal,
): AsyncGenerator<Operation> {
  if (file.kind === "append") {
    yield* appendsOf(deps, path, file);
  } else if (file.kind === "chunked") {
    yield* patchesOf(deps, [path, file], signal);
  } else {
    const common = { file: path, ...accessOf(file), permissions: file.permissions };
    if (file.kind === "directory") yield { type: "directory", ...common };
    else if (file.kind === "small") yield { type: "write", ...common, bytes: file.bytes };
    else yield { type: "table", ...common, size: file.size, sha256: file.sha256, key: file.key };
  }
}

/**
 * Reads a WAL or MANIFEST from the downloaded copy, and yields append operations with all of its
 * bytes. An empty file gets one operation.
 */
async function* appendsOf(
  { copy, bodyBytesMax }: UndoGroupDeps,
  path: ReplicatedPath,
  file: AppendFile,
): AsyncGenerator<Operation> {
  const partBytes = Math.min(MIB, EntryBatcher.operationBytesMax(bodyBytesMax));
  const handle = await copy.fs.open(copy.layout.toLocal(path), "read");
  try {
    for (let offset = 0; offset === 0 || offset < file.size; offset += partBytes) {
      const bytes = new Uint8Array(Math.min(partBytes, file.size - offset));
      await handle.read(bytes, offset);
      yield { type: "append", file: path, ...(offset === 0 ? accessOf(file) : {}), offset, bytes };
    }
  } finally {
    await handle.close();
  }
}

/**
 * Yields the patch operations that create a chunked extra file from its existing objects and
 * patches. A chunk with too many patches is downloaded and merged into one.
 */
async function* patchesOf(
  { fetcher }: UndoGroupDeps,
  [path, file]: readonly [ReplicatedPath, ChunkedFile],
  signal: AbortSignal,
): AsyncGenerator<Operation> {
  const { size, chunkBytes, permissions } = file;
  const common = { type: "patch", file: path, ...accessOf(file), permissions } as const;
  let changes: ChunkChange[] = [];
  let bytes = 0;
  let creates = true;
  for (const [index, stored] of file.chunks) {
    const chunk =
      stored.patches.length > PATCHES_MAX
        ? await asOnePatch(fetcher, stored, chunkLength(file, index), signal)
        : stored;
    changes.push({ ...chunk, index, replaces: true });
    bytes += (1 + chunk.patches.length) * CHANGE_BYTES + patchBytes(chunk);
    if (bytes < PATCH_OPERATION_BYTES) continue;
    yield { ...common, creates, size, chunkBytes, changes };
    changes = [];
    bytes = 0;
    creates = false;
  }
  if (creates || changes.length > 0) yield { ...common, creates, size, chunkBytes, changes };
}

/**
 * Downloads a chunk's object, applies its patches, and returns an equal chunk that consists of a
 * single patch.
 */
async function asOnePatch(
  fetcher: TableFetcher,
  { digest, object, patches }: Chunk,
  length: number,
  signal: AbortSignal,
): Promise<Chunk> {
  const bytes = new Uint8Array(length);
  if (object !== undefined) bytes.set(await fetcher.read(object, signal));
  for (const patch of patches) bytes.set(patch.bytes, patch.offset);
  return { digest, patches: [{ offset: 0, bytes }] };
}

/**
 * Builds the error `UndoFailed` for a file whose copy on this member differs from the undo's
 * target.
 */
export function copyDiffers(path: ReplicatedPath, to: UndoneTo): MetaMasterError {
  return new MetaMasterError(
    "UndoFailed",
    `This member's copy of ${path} differs from that of ${targetText(to)}.`,
    { hint: "Check this member's disk and run `metamaster verify`. Then try again." },
  );
}
