/**
 * Returns whether a user may give a backup this name. A name begins with a letter, so it never
 * looks like an ID. It has no capital letters, because some file systems ignore case.
 */
export function isBackupName(text: string): boolean {
  return /^[a-z]([a-z0-9.-]{0,61}[a-z0-9])?$/.test(text) && !/\.\.|^latest$/.test(text);
}

/** Returns whether the text can select a backup: a name, an ID such as `1-1034`, or `latest`. */
export function isBackupSelector(text: string): boolean {
  return text === "latest" || /^\d{1,9}-\d{1,15}$/.test(text) || isBackupName(text);
}
