import { realpath } from "node:fs/promises";
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { readSmallFile } from "../../base/last-good.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

const fileBytesMax = 64 * 1024;
/** How often the files are read at most if Kubernetes keeps replacing them during the read. */
const triesMax = 5;

/** The trimmed content of the files by name, without missing files. */
export type CredentialFiles = Readonly<Record<string, string>>;

/**
 * The error for credentials that are missing or can't be read. It has the name of the AWS SDK's
 * error, which store-errors.ts recognizes.
 */
export class NoCredentials extends Error {
  constructor(message: string) {
    super(message);
    this.name = "CredentialsProviderError";
  }
}

/**
 * Reads credentials from the files of a directory, such as a mounted Secret. Kubernetes replaces
 * all files of a Secret at once by switching the link `..data`. This class follows that link, so
 * that it doesn't mix the files of two versions.
 */
export class CredentialsDirectory {
  readonly path: string;
  readonly #names: readonly string[];

  constructor(path: string, names: readonly string[]) {
    this.path = path;
    this.#names = names;
  }

  /**
   * Returns the trimmed content of each credential file that exists. Starts over if Kubernetes
   * replaces the Secret meanwhile. Throws `NoCredentials` if a file can't be read.
   */
  async read(): Promise<CredentialFiles> {
    for (let tries = 1; ; tries++) {
      const folder = await this.#resolveFolder();
      const files: Record<string, string> = {};
      // Read one file at a time, because each read that hangs blocks a thread.
      for (const name of this.#names) {
        const text = await this.#readFile(join(folder, name));
        if (text !== undefined) files[name] = text;
      }
      if ((await this.#resolveFolder()) === folder || tries === triesMax) return files;
    }
  }

  /** Returns the content of `name` in `files`. Throws `NoCredentials` if it is missing or empty. */
  required(files: CredentialFiles, name: string): string {
    const value = files[name];
    if (value !== undefined && value !== "") return value;
    const problem = value === undefined ? "missing" : "empty";
    throw new NoCredentials(`The file ${name} in ${this.path} is ${problem}.`);
  }

  /**
   * Returns the target of a mounted Secret's link `..data`, or without one the directory itself.
   */
  async #resolveFolder(): Promise<string> {
    try {
      return await realpath(join(this.path, "..data"));
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return this.path;
      throw unreadable(this.path, error);
    }
  }

  /** Returns a file's trimmed text, or undefined if it doesn't exist. Throws `NoCredentials`. */
  async #readFile(path: string): Promise<string | undefined> {
    try {
      return (await readSmallFile(path, fileBytesMax)).trim();
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return undefined;
      throw unreadable(path, error);
    }
  }
}

/** Builds the error for a credential file or directory that can't be read. */
function unreadable(path: string, error: unknown): NoCredentials {
  return new NoCredentials(`${path} can't be read: ${messageOf(error)}`);
}
