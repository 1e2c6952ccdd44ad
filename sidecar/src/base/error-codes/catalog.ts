/** What the caller can do about an error. A kind exists only if some caller treats it differently. */
export type ErrorKind =
  /**
   * Retry later with the same input: a timeout, 5xx, throttling, a broken connection. The operation
   * may have taken effect.
   */
  | "transient"
  /** Another process was faster. Read the current state and decide again. */
  | "conflict"
  /** Another member holds a later epoch, so this writer can never write again. */
  | "fenced"
  /** Damaged data. It is never applied. */
  | "corrupt"
  /** The user's input, configuration, credentials or environment is wrong. Retrying does not help. */
  | "invalid";

interface CatalogEntry {
  /** Decides about retries and halts. A case that needs another kind needs another code. */
  readonly kind: ErrorKind;
  /** What happened, for docs/reference/errors.md: one sentence, or two. */
  readonly meaning: string;
  /**
   * What the user can do: a few short sentences. They follow the error's message in terminals, logs
   * and HTTP responses, so they have no Markdown links.
   */
  readonly remedy: string;
}

/** The kind, meaning and remedy of errors, by their code. */
export type Catalog = Readonly<Record<string, CatalogEntry>>;
