import {
  copyFileSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";

export type DamageKind = "flipped" | "truncated" | "missing";

/** A `file://` bucket whose objects a test can damage and repair. */
export class BucketFolder {
  readonly path: string;

  constructor(path: string) {
    this.path = path;
  }

  /** The sorted keys below `prefix` that match. */
  keys(prefix: string, pattern = /./): readonly string[] {
    const names = readdirSync(join(this.path, prefix), { recursive: true, encoding: "utf8" });
    return names
      .map((name) => join(prefix, name))
      .filter((key) => pattern.test(key) && statSync(this.file(key)).isFile())
      .toSorted();
  }

  file(key: string): string {
    return join(this.path, key);
  }

  /** Returns a function that repairs the object. */
  damage(key: string, kind: DamageKind): () => void {
    const file = this.file(key);
    const aside = `${this.path}.aside`;
    copyFileSync(file, aside);
    if (kind === "missing") {
      renameSync(file, `${aside}.gone`);
    } else if (kind === "truncated") {
      truncateSync(file, Math.floor(statSync(file).size / 2));
    } else {
      const bytes = readFileSync(file);
      const middle = Math.floor(bytes.length / 2);
      bytes[middle] = (bytes[middle] ?? 0) ^ 1;
      writeFileSync(file, bytes);
    }
    return () => copyFileSync(aside, file);
  }
}
