import * as z from "zod";
import { Mutex } from "../../base/concurrency/mutex.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { helloSchema } from "./peer-messages.ts";

const BYTES_MAX = 16 * 1024;

const namingSchema = z.object({
  /** Where the primary accepts connections. */
  to: z.object({ address: z.string(), fingerprint: z.string() }),
  /** The ID of the connection that the log names, and the `Hello` that was sent on it. */
  connection: z.string(),
  hello: helloSchema,
});

const fileSchema = z.object({ bootId: z.string(), place: z.string(), naming: namingSchema });

/** What a successor needs in order to resume its connection to the primary without the bucket. */
export type StoredNaming = z.output<typeof namingSchema>;

/** Keeps a `StoredNaming` for the next process. Calls take effect in order. */
export interface NamingStore {
  /** Returns the stored naming, if this process may resume it. */
  read(): Promise<StoredNaming | undefined>;
  /** Stores the naming in place of any other. */
  write(naming: StoredNaming): Promise<void>;
  /** Makes sure that no later process can read a naming that was stored so far. */
  remove(): Promise<void>;
}

/**
 * Stores the naming in the file `naming.json`. It is valid only in the same boot of the machine,
 * and in the same directory on the same device. Anywhere else, the directory may be a clone, and
 * two members would grant as one successor.
 */
export class NamingFile implements NamingStore {
  readonly #fs: FileSystem;
  readonly #folder: string;
  readonly #path: string;
  readonly #bootId: string;
  readonly #mutex = new Mutex();
  /** No readable file exists, so `remove` needs no disk, which may have failed by then. */
  #isAbsent = false;

  constructor(fs: FileSystem, folder: string, bootId: string) {
    this.#fs = fs;
    this.#folder = folder;
    this.#path = `${folder}/naming.json`;
    this.#bootId = bootId;
  }

  /** Returns the stored naming, or undefined if it is missing, damaged or not valid here. */
  read(): Promise<StoredNaming | undefined> {
    return this.#mutex.runExclusive(async () => {
      const file = await this.#readFile();
      // A file of another boot must be removed too, because the volume may return to that machine.
      this.#isAbsent = file === undefined;
      if (file?.bootId !== this.#bootId) return undefined;
      return file?.place === (await this.#place()) ? file.naming : undefined;
    });
  }

  /** Stores the naming in a private file, because it has the secret of the connection. */
  write(naming: StoredNaming): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      const text = JSON.stringify({ bootId: this.#bootId, place: await this.#place(), naming });
      this.#isAbsent = false;
      await this.#fs.writeFileAtomic(this.#path, Buffer.from(text), 0o600);
    });
  }

  /** Deletes the file, and syncs its folder. */
  remove(): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      if (this.#isAbsent) return;
      if ((await this.#fs.stat(this.#path)) !== undefined) {
        await this.#fs.unlink(this.#path);
        await this.#fs.syncDirectory(this.#folder);
      }
      this.#isAbsent = true;
    });
  }

  async #readFile(): Promise<z.output<typeof fileSchema> | undefined> {
    const stat = await this.#fs.stat(this.#path);
    if (stat === undefined || stat.size > BYTES_MAX) return undefined;
    const text = Buffer.from(await this.#fs.readFile(this.#path, BYTES_MAX)).toString();
    try {
      return fileSchema.parse(JSON.parse(text));
    } catch {
      return undefined;
    }
  }

  /** Returns a text that differs for each copy of the folder that can exist at the same time. */
  async #place(): Promise<string> {
    const stat = await this.#fs.stat(this.#folder);
    return `${stat?.device}:${stat?.inode}`;
  }
}
