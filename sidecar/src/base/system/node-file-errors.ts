import { MetaMasterError, messageOf, type ErrorKind } from "../errors.ts";

interface Meaning {
  readonly code: string;
  readonly kind: ErrorKind;
  readonly what: string;
  readonly hint?: string;
}

const denied = {
  code: "FileDenied",
  kind: "invalid",
  hint: "The sidecar needs to read and write the data, database and WAL directories. Check their owner, permissions and mount options.",
} as const;
const full = {
  code: "DiskFull",
  kind: "transient",
  what: "no space is left",
  hint: "Free some space, or enlarge the volume. A running member then continues by itself; run an interrupted command again.",
} as const;

/** Errors that need the user. Any other errno is transient. */
const meanings: Readonly<Record<string, Meaning>> = {
  ENOENT: { code: "FileNotFound", kind: "invalid", what: "no such file or directory" },
  ENOSPC: full,
  EDQUOT: { ...full, what: "the quota is used up" },
  EACCES: { ...denied, what: "access is denied" },
  EPERM: { ...denied, what: "the operation is not permitted" },
  EROFS: { ...denied, what: "the file system is read-only" },
  ELOOP: {
    ...denied,
    what: "it is a symbolic link",
    hint: "MetaMaster does not follow symbolic links. Configure the real file or directory.",
  },
  EXDEV: {
    code: "CrossDevice",
    kind: "invalid",
    what: "the two paths are on different file systems",
    hint: "Put the data directory and all database and WAL directories on one volume.",
  },
  EEXIST: { code: "FileExists", kind: "conflict", what: "it already exists" },
};

/** Doesn't use `instanceof`: under a test runner, Node's errors are not instances of `Error`. */
export function errnoOf(error: unknown): string | undefined {
  const code: unknown =
    typeof error === "object" && error !== null && "code" in error ? error.code : undefined;
  return typeof code === "string" ? code : undefined;
}

/** `doing` completes the message "Could not ...": "read", "link to /b". */
export function fileError(error: unknown, doing: string, path: string): MetaMasterError {
  if (error instanceof MetaMasterError) return error;
  const errno = errnoOf(error) ?? "";
  const { code, kind, what, hint }: Meaning = meanings[errno] ?? {
    code: "FileSystemFailure",
    kind: "transient",
    what: messageOf(error),
  };
  return new MetaMasterError(code, kind, `Could not ${doing} ${path}: ${what}.`, {
    cause: error,
    ...(hint === undefined ? {} : { hint }),
    details: { path, ...(errno === "" ? {} : { errno }) },
  });
}

export function notAFile(path: string, doing: string): MetaMasterError {
  return new MetaMasterError(
    "FileSystemFailure",
    "transient",
    `Could not ${doing} ${path}: it is not a regular file.`,
    {
      hint: "Move it away: MetaMaster needs a regular file there.",
      details: { path },
    },
  );
}

export function fileTooLarge(path: string, maxBytes: number): MetaMasterError {
  return new MetaMasterError(
    "FileTooLarge",
    "invalid",
    `${path} has more than ${maxBytes} bytes, the most that MetaMaster expects there.`,
    {
      hint: "Another program wrote it. Check the file before you continue.",
      details: { path, maxBytes },
    },
  );
}
