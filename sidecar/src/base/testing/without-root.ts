const NOBODY = 65_534;

/**
 * Runs `action` as a user to whom file permissions apply, and returns its result. If this process
 * runs as root, the whole process acts as the user `nobody` until `action` has finished.
 */
export async function withoutRoot<T>(action: () => Promise<T>): Promise<T> {
  if (process.geteuid?.() !== 0) return await action();

  process.seteuid?.(NOBODY);
  try {
    return await action();
  } finally {
    process.seteuid?.(0);
  }
}
