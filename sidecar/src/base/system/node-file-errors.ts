import { MetaMasterError, messageOf, type ErrorCode } from "../errors.ts";

interface Meaning {
  readonly code: ErrorCode;
  readonly what: string;
  readonly hint?: string;
}

/**
 * The error code and wording for each known errno. Any other is a transient `FileSystemFailure`.
 */
const meanings: Readonly<Record<string, Meaning>> = {
  ENOENT: { code: "FileNotFound", what: "no such file or directory" },
  ENOSPC: { code: "DiskFull", what: "no space is left" },
  EDQUOT: { code: "DiskFull", what: "the quota is used up" },
  EACCES: { code: "FileDenied", what: "access is denied" },
  EPERM: { code: "FileDenied", what: "the operation is not permitted" },
  EROFS: { code: "FileDenied", what: "the file system is read-only" },
  ELOOP: {
    code: "FileDenied",
    what: "it is a symbolic link",
    hint: "MetaMaster does not follow symbolic links. Configure the real file or directory.",
  },
  EXDEV: { code: "CrossDevice", what: "the two paths are on different file systems" },
  // Node's own text for it ends with "on socket".
  ENOTSUP: {
    code: "FileSystemFailure",
    what: "the file system does not support this",
    hint: "Use a file system with hard links, such as ext4 or XFS.",
  },
  EEXIST: { code: "FileExists", what: "it already exists" },
};

/**
 * Returns the code of a Node.js error, such as `ENOENT`. It doesn't use `instanceof`: under a test
 * runner, Node's errors are not instances of `Error`.
 */
export function errnoOf(error: unknown): string | undefined {
  const code: unknown =
    typeof error === "object" && error !== null && "code" in error ? error.code : undefined;
  return typeof code === "string" ? code : undefined;
}

/**
 * Turns the error of a file operation into a `MetaMasterError` that names the path. `doing`
 * completes the message "Could not ...": "read", "link to /b". An error that is already a
 * `MetaMasterError` is returned unchanged.
 */
export function fileError(error: unknown, doing: string, path: string): MetaMasterError {
  if (error instanceof MetaMasterError) return error;
  const errno = errnoOf(error) ?? "";
  const { code, what, hint }: Meaning = meanings[errno] ?? {
    code: "FileSystemFailure",
    what: messageOf(error),
  };
  return new MetaMasterError(code, `Could not ${doing} ${path}: ${what}.`, {
    cause: error,
    hint,
    details: { path, ...(errno === "" ? {} : { errno }) },
  });
}

/** Builds the error for a path that should be a regular file, but is something else. */
export function notAFile(path: string, doing: string): MetaMasterError {
  return new MetaMasterError(
    "FileSystemFailure",
    `Could not ${doing} ${path}: it is not a regular file.`,
    {
      hint: "Move it away: MetaMaster needs a regular file there.",
      details: { path },
    },
  );
}

/** Builds the error for a file that is larger than its reader allows. */
export function fileTooLarge(path: string, maxBytes: number): MetaMasterError {
  return new MetaMasterError(
    "FileTooLarge",
    `${path} has more than ${maxBytes} bytes, the most that MetaMaster expects there.`,
    { details: { path, maxBytes } },
  );
}
