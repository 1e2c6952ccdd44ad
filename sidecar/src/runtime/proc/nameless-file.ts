import { randomUUID } from "node:crypto";
import { closeSync, openSync, readFileSync, unlinkSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { descriptorsOf, fileOf, targetOf } from "./descriptors.ts";
import { allPids } from "./processes.ts";
import { unlessGone } from "./unless-gone.ts";

/**
 * Creates an unlinked temporary file with this content, and returns its descriptor. The file
 * disappears when it is closed. Only this user and root can read it, through /proc.
 *
 * Prefers /dev/shm to the temporary directory, because a hanging disk can't block a file in memory.
 * Throws if neither is writable.
 */
export function createNamelessFile(label: string, content: string): number {
  const errors: string[] = [];
  for (const directory of ["/dev/shm", tmpdir()]) {
    const path = join(directory, `metamaster-${label}-${randomUUID()}`);
    let file: number | undefined;
    try {
      file = openSync(path, "wx+", 0o600);
      unlinkSync(path);
      writeSync(file, content, 0);
      return file;
    } catch (error) {
      if (file !== undefined) closeSync(file);
      errors.push(messageOf(error));
    }
  }
  throw new Error(`it needs a file in /dev/shm or in TMPDIR (${errors.join("; ")})`);
}

/**
 * Searches all processes for open files that `createNamelessFile` has created with this label, and
 * returns their distinct contents.
 */
export function readNamelessFiles(label: string): string[] {
  const contents = allPids()
    .flatMap(descriptorsOf)
    .filter((each) => targetOf(each)?.includes(`/metamaster-${label}-`) && fileOf(each)?.isFile())
    .map(({ pid, descriptor }) => `/proc/${pid}/fd/${descriptor}`)
    .flatMap((path) => unlessGone(() => readFileSync(path, "utf8")) ?? []);
  return [...new Set(contents)];
}
