const KINDS = ["File", "Directory", "Mapping"] as const;
/** The kernel appends this to the path of a file that has lost its name. */
const DELETED = " (deleted)";
const FORMAT = /^(\w+) (\d{1,10}) (\d{1,20}) (\d{1,20}) (\d{1,20}) (\d{1,20}) (.*)$/s;

/** The library's question about one sync: `KIND PID DEVICE INODE LINKS BORN PATH`. */
export interface SyncRequest {
  /** What is synced. `Mapping` stands for a call of `msync`. */
  readonly kind: (typeof KINDS)[number];
  /** The calling process, in the master's PID namespace. */
  readonly pid: number;
  readonly device: bigint;
  readonly inode: bigint;
  readonly links: number;
  /** When the file was created, in nanoseconds; 0 if unknown. */
  readonly born: bigint;
  /** The path as the master sees it, or "" if unknown. */
  readonly path: string;
  readonly isDeleted: boolean;
}

/**
 * Parses the library's question about a sync. Returns undefined if it is malformed or is not about
 * a single file, as with `sync` and `syncfs`.
 */
export function parseSyncRequest(question: string): SyncRequest | undefined {
  const [, word, pid = "", device = "", inode = "", links = "", born = "", path = ""] =
    FORMAT.exec(question) ?? [];
  const kind = KINDS.find((each) => each === word);
  if (kind === undefined) return undefined;

  const isDeleted = path.endsWith(DELETED);
  return {
    kind,
    pid: Number(pid),
    device: BigInt(device),
    inode: BigInt(inode),
    links: Number(links),
    born: BigInt(born),
    path: isDeleted ? path.slice(0, -DELETED.length) : path,
    isDeleted,
  };
}
