import { MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../../base/file-system.ts";

/** Reads a WAL that may get another name, a link's or the archive's, while it is read. */
export class WalHandle {
  readonly #fs: FileSystem;
  #path: string;
  #open: FileHandle | undefined;
  #moved = false;
  /** Settles when no read is in progress. */
  #reading: Promise<unknown> = Promise.resolve();

  constructor(fs: FileSystem, path: string) {
    this.#fs = fs;
    this.#path = path;
  }

  get path(): string {
    return this.#path;
  }

  /** The next read opens it there. */
  moveTo(path: string): void {
    this.#path = path;
    this.#moved = true;
  }

  /** Exactly `target.length` bytes from `offset`. One read at a time. */
  async readAt(target: Uint8Array, offset: number): Promise<void> {
    const reading = this.#read(target, offset);
    this.#reading = reading.catch(() => undefined);
    const got = await reading;
    if (got === target.length) return;
    throw new MetaMasterError(
      "WalShrank",
      `${this.#path} ends at ${offset + got}, but it held ${offset + target.length} bytes when it was measured.`,
      { details: { path: this.#path, offset: offset + got } },
    );
  }

  async close(): Promise<void> {
    await this.#reading;
    const open = this.#open;
    this.#open = undefined;
    await open?.close();
  }

  async #read(target: Uint8Array, offset: number): Promise<number> {
    if (this.#moved) {
      this.#moved = false;
      const old = this.#open;
      this.#open = undefined;
      await old?.close();
    }
    this.#open ??= await this.#fs.open(this.#path, "read");
    return await this.#open.read(target, offset);
  }
}
