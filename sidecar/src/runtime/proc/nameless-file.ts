import { randomUUID } from "node:crypto";
import { closeSync, openSync, readFileSync, unlinkSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { descriptorsOf, fileOf, targetOf } from "./descriptors.ts";
import { allPids } from "./processes.ts";
import { unlessGone } from "./unless-gone.ts";

/**
 * Creates a file that ends with its descriptor, and returns that. Prefers memory, where no call can
 * hang with a disk. Only this user and root can read the file, through /proc.
 */
export function namelessFile(label: string, content: string): number {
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

/** The distinct contents of the files with this label that running processes have open. */
export function readNamelessFiles(label: string): string[] {
  const contents = allPids()
    .flatMap(descriptorsOf)
    .filter((each) => targetOf(each)?.includes(`/metamaster-${label}-`) && fileOf(each)?.isFile())
    .map(({ pid, descriptor }) => `/proc/${pid}/fd/${descriptor}`)
    .flatMap((path) => unlessGone(() => readFileSync(path, "utf8")) ?? []);
  return [...new Set(contents)];
}
