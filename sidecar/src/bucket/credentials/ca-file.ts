import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { LastGood, readSmallFile } from "../../base/last-good.ts";
import { checkCertificates } from "../../base/pem.ts";
import type { Reloadable } from "./reload.ts";

const fileBytesMax = 1024 * 1024;
/**
 * How long the old CA stays trusted after a change. A new one is read at once when the store's
 * certificate is rejected.
 */
const maxAgeMs = 10_000;

/** The PEM file of the store's CA. It is reloaded when it changes, so a rotation needs no restart. */
export class CaFile implements Reloadable<string> {
  readonly codes = ["BucketTlsInvalid"];
  readonly #path: string;
  readonly #file: LastGood<string>;
  readonly #listeners: ((pem: string) => void)[] = [];
  #pem = "";

  private constructor(path: string, clock: Clock) {
    this.#path = path;
    const read = (previous: string | undefined): Promise<string> => readCa(path, previous);
    this.#file = new LastGood({ clock, maxAgeMs, what: "The store's CA", read });
  }

  /**
   * Reads the CA file at `path`. Throws `BucketTlsInvalid` (invalid) if it can't be read or has no
   * certificate.
   */
  static async open(path: string, clock: Clock): Promise<CaFile> {
    const file = new CaFile(path, clock);
    await file.current();
    return file;
  }

  /** Returns the certificates in use, as PEM text, without reading the file. */
  get pem(): string {
    return this.#pem;
  }

  /** Returns a warning if the file has become unusable and its last good version is in use. */
  get warning(): string | undefined {
    return this.#file.warning;
  }

  /** Calls `listener` with the certificates, now and after every change. */
  attach(listener: (pem: string) => void): void {
    this.#listeners.push(listener);
    listener(this.#pem);
  }

  /**
   * Returns the certificates for the next call. Reads the file again if the last read is 10 s old,
   * and tells the listeners about a change.
   */
  async current(): Promise<string> {
    return this.#use(await this.#file.current());
  }

  /**
   * Reloads the file after a TLS failure with the certificates `pem`, and tells the listeners about
   * a change. Returns whether there are now other certificates to try.
   */
  async reloadAfterRejection(pem: string): Promise<boolean> {
    return this.#use(await this.#file.reload()) !== pem;
  }

  /** Returns a copy of the error whose hint also gives the path of the CA file and any warning. */
  explain({ code, message, hint, details, cause }: MetaMasterError): MetaMasterError {
    const source = `The CA comes from ${this.#path}; MetaMaster reloads the file when it changes.`;
    return new MetaMasterError(code, message, {
      cause,
      hint: `${hint} ${source} ${this.warning ?? ""}`.trim(),
      details,
    });
  }

  /** Makes `pem` the certificates in use and returns it. Calls the listeners if it has changed. */
  #use(pem: string): string {
    if (pem !== this.#pem) for (const listener of this.#listeners) listener(pem);
    this.#pem = pem;
    return pem;
  }
}

/**
 * Returns the text of a CA file, and validates its certificates unless the text equals `previous`.
 * Throws `BucketTlsInvalid`.
 */
async function readCa(path: string, previous: string | undefined): Promise<string> {
  try {
    const pem = await readSmallFile(path, fileBytesMax);
    if (pem !== previous) checkCertificates(pem);
    return pem;
  } catch (cause) {
    throw new MetaMasterError(
      "BucketTlsInvalid",
      `The CA file ${path} can't be used: ${messageOf(cause)}.`,
      { cause, details: { path } },
    );
  }
}
