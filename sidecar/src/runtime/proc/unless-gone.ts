/** Undefined after any error: the process has ended, has closed the file, or is another user's. */
export function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
