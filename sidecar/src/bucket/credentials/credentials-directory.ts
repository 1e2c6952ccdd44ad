import { realpath } from "node:fs/promises";
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { readSmallFile } from "../../base/last-good.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

const fileBytesMax = 64 * 1024;
/** Kubernetes may replace the files while we read them. */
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
 * all files of a Secret at once, by its link `..data`, and they are read as one version, too.
 */
export class CredentialsDirectory {
  readonly path: string;
  readonly #names: readonly string[];

  constructor(path: string, names: readonly string[]) {
    this.path = path;
    this.#names = names;
  }

  /** Throws `NoCredentials`. */
  async read(): Promise<CredentialFiles> {
    for (let tries = 1; ; tries++) {
      const folder = await this.#folder();
      const files: Record<string, string> = {};
      // One after the other, because a read that hangs blocks a thread.
      for (const name of this.#names) {
        const text = await this.#file(join(folder, name));
        if (text !== undefined) files[name] = text;
      }
      if ((await this.#folder()) === folder || tries === triesMax) return files;
    }
  }

  required(files: CredentialFiles, name: string): string {
    const value = files[name];
    if (value !== undefined && value !== "") return value;
    throw new NoCredentials(
      `The file ${name} in ${this.path} is ${value === undefined ? "missing" : "empty"}.`,
    );
  }

  /** The directory that currently holds the files of a Secret. */
  async #folder(): Promise<string> {
    try {
      return await realpath(join(this.path, "..data"));
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return this.path;
      throw unreadable(this.path, error);
    }
  }

  async #file(path: string): Promise<string | undefined> {
    try {
      return (await readSmallFile(path, fileBytesMax)).trim();
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return undefined;
      throw unreadable(path, error);
    }
  }
}

function unreadable(path: string, error: unknown): NoCredentials {
  return new NoCredentials(`${path} can't be read: ${messageOf(error)}`);
}
