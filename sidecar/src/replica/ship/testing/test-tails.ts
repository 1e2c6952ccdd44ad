import type { Resolvers } from "../../../base/concurrency/resolvers.ts";
import { patchBytes } from "../../../log/format/chunks.ts";
import { MIB, type Operation } from "../../../log/format/entry.ts";
import type { Appended, Draft, PieceWriter } from "../../../log/log-types.ts";

/**
 * Tails that confirm each piece at once and have unlimited room. Each piece becomes one entry. The
 * test says when the primary knows that the log is behind.
 */
export class TestTails implements PieceWriter {
  readonly hasTails = true;
  readonly bodyBytesMax = (3 * MIB) / 4;
  isBehind = false;
  /** The pieces that the log lacks. */
  readonly backlog: Draft[] = [];
  /** How many calls of `untilLogged` are waiting. */
  waits = 0;
  readonly #append: (draft: Draft) => Promise<Appended>;
  #logged: Promise<void> = Promise.resolve();
  #onLogged: ((draft: Draft, appended: Appended) => void) | undefined;

  constructor(append: (draft: Draft) => Promise<Appended>) {
    this.#append = append;
  }

  accepts({ operations }: Draft): boolean {
    return operations.reduce((sum, each) => sum + bytesOf(each), 0) <= MIB;
  }

  hasRoom(): boolean {
    return true;
  }

  async untilRoom(): Promise<void> {
    // There is always room.
  }

  offer({ release, ...draft }: Draft, _dueMs: number, durable: Resolvers<number>): boolean {
    const operations = draft.operations.map((each) =>
      "bytes" in each ? { ...each, bytes: new Uint8Array(each.bytes) } : each,
    );
    const piece = { ...draft, operations, isAcknowledged: true };
    release?.();
    this.backlog.push(piece);
    this.#logged = this.#upload(piece);
    this.#logged.catch(() => undefined);
    queueMicrotask(() => durable.resolve(1));
    return true;
  }

  flush(): void {
    // Each piece is appended at once.
  }

  async untilLogged(): Promise<void> {
    this.waits++;
    await this.#logged.finally(() => this.waits--);
  }

  onLogged(listener: (draft: Draft, appended: Appended) => void): void {
    this.#onLogged = listener;
  }

  throwIfFailed(): void {
    // These tails never fail.
  }

  async #upload(piece: Draft): Promise<void> {
    const appended = await this.#append(piece);
    this.backlog.shift();
    this.#onLogged?.(piece, appended);
  }
}

function bytesOf(operation: Operation): number {
  if ("bytes" in operation) return operation.bytes.length;
  if (operation.type !== "patch") return 0;
  return operation.changes.reduce((sum, change) => sum + patchBytes(change), 0);
}
