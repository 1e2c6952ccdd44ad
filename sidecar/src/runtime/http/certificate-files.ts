import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { LastGood } from "../../base/last-good.ts";
import { checkCertificates } from "../../base/pem.ts";
import type { Problems } from "../../base/problems.ts";
import { findProblemFrom } from "../../../../api/src/problems.ts";
import {
  CredentialsDirectory,
  type CredentialFiles,
} from "../../bucket/credentials/credentials-directory.ts";

/** The keys of a Secret of the type `kubernetes.io/tls`, as cert-manager writes it. */
const NAMES = ["tls.crt", "tls.key", "ca.crt"];

/** What one side of a TLS connection needs, as PEM texts. */
export interface TlsIdentity {
  readonly cert: string;
  readonly key: string;
  /** The CA that must have signed the other side's certificate. */
  readonly ca: string;
}

export interface CertificateFilesDeps {
  readonly clock: Clock;
  readonly problems: Problems;
}

/**
 * Provides a TLS certificate, its key and the CA of the other side, from the files of a directory.
 * They are reloaded when they change. Files that can't be used never replace usable ones.
 */
export class CertificateFiles {
  readonly #path: string;
  readonly #directory: CredentialsDirectory;
  readonly #read: LastGood<CredentialFiles>;
  readonly #deps: CertificateFilesDeps;
  #files: CredentialFiles | undefined;
  #identity: TlsIdentity | undefined;
  #expiresWallMs = -Infinity;

  constructor(path: string, deps: CertificateFilesDeps) {
    this.#path = path;
    this.#directory = new CredentialsDirectory(path, NAMES);
    const read = (): Promise<CredentialFiles> => this.#directory.read();
    const what = `The certificate in ${path}`;
    this.#read = new LastGood({ clock: deps.clock, maxAgeMs: 1000, what, read });
    this.#deps = deps;
  }

  /**
   * Returns what `current` last found wrong with the files, such as an expired certificate, or
   * undefined.
   */
  get problem(): string | undefined {
    return findProblemFrom(this.#deps.problems.list(), "Certificate")?.message;
  }

  /**
   * Returns the last usable certificate with its key and CA, or undefined if the files have never
   * been usable. The object stays the same until the files change. Reads the files at most once per
   * second, and sets or clears the `Certificate` problem.
   */
  async current(): Promise<TlsIdentity | undefined> {
    const { problems } = this.#deps;
    const message = await this.#reload();
    if (message === undefined) {
      problems.clear("Certificate");
    } else {
      problems.set("Certificate", new MetaMasterError("CertificateInvalid", message, { hint: "" }));
    }
    return this.#identity;
  }

  /**
   * Reads the files, and switches to them if they have changed and are usable. An unexpired
   * certificate is not replaced by one that has expired or is not valid yet. Returns what is wrong
   * with the files, or undefined.
   */
  async #reload(): Promise<string | undefined> {
    const nowMs = this.#deps.clock.wallMs();
    const isValid = nowMs < this.#expiresWallMs;
    try {
      const files = await this.#read.current();
      if (files !== this.#files) {
        const { identity, fromWallMs, untilWallMs } = this.#parse(files);
        if (isValid && nowMs < fromWallMs) throw new Error("it is not valid yet");
        if (isValid && nowMs >= untilWallMs) throw new Error("it has expired");
        this.#files = files;
        this.#identity = identity;
        this.#expiresWallMs = untilWallMs;
      }
    } catch (error) {
      const effect = isValid ? " The previous one stays in use." : "";
      const reason = messageOf(error).replace(/\.$/, "");
      const remedy = "Correct the files; MetaMaster reloads them when they change.";
      return `The certificate in ${this.#path} can't be used: ${reason}.${effect} ${remedy}`;
    }

    if (nowMs < this.#expiresWallMs) return this.#read.warning;
    return `The certificate in ${this.#path} has expired. Renew it; MetaMaster reloads the files when they change.`;
  }

  /**
   * Validates the files, and returns their PEM texts with the certificate's period of validity.
   * Throws if a file is missing or invalid, or if the key belongs to another certificate.
   */
  #parse(files: CredentialFiles): {
    readonly identity: TlsIdentity;
    readonly fromWallMs: number;
    readonly untilWallMs: number;
  } {
    const [cert = "", key = "", ca = ""] = NAMES.map((name) =>
      this.#directory.required(files, name),
    );
    const { validFromDate, validToDate } = new X509Certificate(cert);
    checkCertificates(ca, "ca.crt");
    const identity = { cert, key, ca };
    createSecureContext(identity);
    return { identity, fromWallMs: validFromDate.getTime(), untilWallMs: validToDate.getTime() };
  }
}
