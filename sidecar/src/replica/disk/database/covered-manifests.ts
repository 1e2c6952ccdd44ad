/**
 * Reads and writes `.metamaster/covered`. A primary's MANIFESTs can be ahead of the log by flushes
 * and compactions whose rows the log already has. The file records up to where that holds, so that
 * a former primary need not treat these edits as writes that the log lacks.
 */
import * as z from "zod";
import { hasCode } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { sha256Hex } from "../../../base/sha256.ts";
import type { Position } from "../../../log/format/entry.ts";
import { readUnlessDamaged } from "../../../log/log-positions.ts";
import type { LogReader } from "../../../log/log-types.ts";
import type { LocalFolders } from "../files/local-folders.ts";

const BYTES_MAX = 16 * 1024 * 1024;

/** The end of an edit in a MANIFEST on this disk. */
const positionSchema = z.object({
  name: z.string(),
  /**
   * The MANIFEST's inode, because another database may use the same file name. In decimal digits,
   * like `lastSequence`.
   */
  inode: z.string(),
  end: z.number(),
  lastSequence: z.string(),
});

const fileSchema = z.object({
  /** The chain digest of the epoch's claim. */
  claim: z.string(),
  slot: z.number(),
  /** The chain digest of that slot. */
  chain: z.string(),
  manifests: z.array(z.tuple([z.string(), positionSchema])),
});

/** The end of an edit in a MANIFEST on this disk. */
export type ManifestPosition = z.output<typeof positionSchema>;

/** A position in the MANIFEST of each database, by the database's name. */
export type ManifestPositions = ReadonlyMap<string, ManifestPosition>;

interface Disk {
  readonly fs: FileSystem;
  readonly folders: LocalFolders;
}

/**
 * Atomically writes `.metamaster/covered`. It records that the log at `slot` has all rows of the
 * MANIFESTs up to these positions, and lacks only flushes and compactions. The file is separate
 * from the state, which takes longer to save.
 */
export async function saveCoveredManifests(
  { fs, folders }: Disk,
  { claim, slot, chain }: Position & { readonly claim: Position },
  manifests: ManifestPositions,
): Promise<void> {
  const text = JSON.stringify({ claim: claim.chain, slot, chain, manifests: [...manifests] });
  const digest = sha256Hex(Buffer.from(text));
  await fs.writeFileAtomic(folders.covered, Buffer.from(`${text}\n${digest}\n`));
}

/**
 * Returns the MANIFEST positions in `.metamaster/covered`. They count only if the file is intact,
 * belongs to the epoch of `claim`, and refers to an entry that the bucket has at or before `slot`.
 * Otherwise it returns an empty map, which only costs the member more work.
 */
export async function readCoveredManifests(
  { fs, folders, reader }: Disk & { readonly reader: LogReader },
  { claim, slot }: { readonly claim: Position | undefined; readonly slot: number },
  signal: AbortSignal,
): Promise<ManifestPositions> {
  const bytes = await fs.readFile(folders.covered, BYTES_MAX).catch((error: unknown) => {
    if (!hasCode(error, "FileNotFound", "FileTooLarge")) throw error;
    return new Uint8Array(0);
  });
  const [text = "", digest] = Buffer.from(bytes).toString().split("\n");
  if (digest !== sha256Hex(Buffer.from(text))) return new Map();

  const { data } = fileSchema.safeParse(JSON.parse(text));
  if (data === undefined || data.claim !== claim?.chain || data.slot > slot) return new Map();

  // If the bucket has lost the entry, a release or a claim may have its slot.
  const entry = await readUnlessDamaged(reader, data.slot, signal);
  const isInLog = entry !== "damaged" && entry?.position.chain === data.chain;
  return new Map(isInLog ? data.manifests : []);
}
