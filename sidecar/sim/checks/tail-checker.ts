import { hasCode, messageOf } from "../../src/base/errors.ts";
import type { Entry, EntryHeader, Operation } from "../../src/log/format/entry.ts";
import { decodePiece } from "../../src/member/tail/piece.ts";
import type { Piece, Tail } from "../../src/member/tail/tail.ts";
import { overriding } from "../bugs/patching.ts";
import type { LogChecker } from "./log-checker.ts";
import type { RowChecker } from "./row-checker.ts";
import { Violation } from "./violation.ts";

export interface TailCheckerDeps {
  readonly logChecker: LogChecker;
  readonly rowChecker: RowChecker;
  /** False: the scenario wipes both tails only when the log has all their rows. */
  readonly mayLoseRows: boolean;
  /** Returns how many rows the log has at a slot. */
  readonly countRows: (slot: number) => number;
  readonly report: (error: unknown) => void;
}

/** What is known of the tail on one machine. */
interface Known {
  /** Of all tails that it ever had. */
  readonly ids: string[];
  isPreparing: boolean;
  newest: { readonly connection: string; readonly number: number } | undefined;
}

/**
 * Checks what the log says about successors, and compares it with what was written to the tails. It
 * knows which tails a fault has hit.
 */
export class TailChecker {
  readonly #deps: TailCheckerDeps;
  /** By connection. Piece n is at index n - 1. */
  readonly #pieces = new Map<string, Uint8Array[]>();
  /** By connection and file: where the pieces end. */
  readonly #ends = new Map<string, number>();
  /** By file: where the entries of the log's open group end. */
  readonly #openEnds = new Map<string, number>();
  readonly #named = new Set<string>();
  readonly #known = new Map<string, Known>();
  /** The IDs of tails that were damaged, rolled back or wiped. */
  readonly #harmed = new Set<string>();
  /** The slots after which a person has accepted the loss of the tails. */
  readonly acceptedSlots = new Set<number>();
  /** The machines whose disk is a copy of another's. */
  readonly #copies = new Set<string>();
  /** A member then can't see whether a loss was accepted, and moves its tail to quarantine. */
  isClaimDamaged = false;
  /** How often the paths were reached that only a successor has. */
  readonly counts = { namings: 0, pieces: 0, rests: 0, takeovers: 0, losses: 0 };

  constructor(deps: TailCheckerDeps) {
    this.#deps = deps;
  }

  knownOf(member: string): Known {
    const known = this.#known.get(member) ?? { ids: [], isPreparing: false, newest: undefined };
    this.#known.set(member, known);
    return known;
  }

  harm(member: string): void {
    for (const id of this.knownOf(member).ids) this.#harmed.add(id);
  }

  /** The original's tail stays intact. */
  copiedTo(member: string): void {
    this.#copies.add(member);
  }

  /** The members whose tails the entry names, and that no fault has hit. */
  intactOwners({ writer, successor }: EntryHeader): readonly string[] {
    if (successor?.tails === undefined) return [];
    return [
      ...(this.#harmed.has(successor.tails.primary) ? [] : [writer.member]),
      ...(this.#harmed.has(successor.tails.successor) ? [] : [successor.member]),
    ];
  }

  /** Whether the log has every piece that was written to a tail that this entry names. */
  isLogged(header: EntryHeader | undefined): boolean {
    const { connection = "", tails } = header?.successor ?? {};
    return (this.#pieces.get(connection)?.length ?? 0) <= (tails?.logged ?? 0);
  }

  watched(member: string, tail: Tail): Tail {
    const known = this.knownOf(member);
    return overriding(tail, {
      prepare: async (...given) => {
        known.isPreparing = true;
        const id = await tail.prepare(...given);
        known.isPreparing = false;
        const before = known.ids.at(-1);
        const isReplaced = before !== undefined && before !== id;
        if (isReplaced && !this.isClaimDamaged) this.reportsDamage(member, "it has a new ID");
        if (before !== id) known.ids.push(id);
        return id;
      },
      append: (connection, piece, logged) => {
        const pieces = this.#pieces.get(connection) ?? [];
        this.#pieces.set(connection, pieces);
        if (piece.number > pieces.length) this.#checkContinues(connection, piece);
        pieces[piece.number - 1] ??= Uint8Array.from(piece.bytes);
        known.newest = { connection, number: piece.number };
        return tail.append(connection, piece, logged);
      },
    });
  }

  /** Call it with the error of each line that a member logs. */
  logged(member: string, error: unknown): void {
    if (hasCode(error, "TailDamaged")) this.reportsDamage(member, messageOf(error));
  }

  reportsDamage(member: string, what: string): void {
    if (this.#copies.has(member)) return;
    if (this.knownOf(member).ids.some((id) => this.#harmed.has(id))) return;
    this.#deps.report(new Violation("NoFalseAlarm", `the tail of ${member} is intact: ${what}`));
  }

  /** Throws a `Violation`. */
  appended(entry: Entry, before: EntryHeader | undefined): void {
    const { slot, kind, by, successor } = entry.header;
    const bad = (what: string): Violation =>
      new Violation("RestComesFirst", `slot ${slot} ${what}`);
    const named = before?.successor;
    this.#recordOpenGroup(entry);
    if (kind === "claim" && named?.tails !== undefined) throw bad("is a claim after named tails");
    if (kind === "claim" || before === undefined) return;
    if (by !== undefined) this.#checkRecoveryWriter(entry.header, before);
    else if (before.by !== undefined) throw bad("is of a primary that was replaced");
    if (kind === "successor" && successor !== undefined) {
      if (named !== undefined || this.#named.has(successor.connection)) {
        throw new Violation(
          "NamedOnce",
          `slot ${slot} names ${successor.member} too soon or again`,
        );
      }
      this.#named.add(successor.connection);
      this.counts.namings++;
    } else if (kind !== "successor" && kind !== "release") {
      if (successor?.connection !== named?.connection) throw bad("changes the successor");
      if (successor?.tails !== undefined) this.#checkPieces(entry, named?.tails?.logged ?? 0);
    }
  }

  #recordOpenGroup({ header: { kind, more }, operations }: Entry): void {
    if (!more && ["wal", "checkpoint", "claim"].includes(kind)) return this.#openEnds.clear();
    for (const each of operations) {
      if (each.type === "append") this.#openEnds.set(each.file, each.offset + each.bytes.length);
    }
  }

  /** Otherwise the owner of a tail could not append the piece to the log. */
  #checkContinues(connection: string, { number, bytes }: Piece): void {
    const { logChecker, report } = this.#deps;
    const last = logChecker.slot(logChecker.lastSlot);
    if (last?.entry.header.successor?.connection !== connection || logChecker.isDeleted) return;
    for (const operation of decodePiece(bytes).operations) {
      if (operation.type === "remove") this.#ends.delete(connection + operation.file);
      if (operation.type !== "append") continue;
      const { file, offset } = operation;
      const logged = last.files.get(file);
      const size = Math.max(
        logged?.kind === "bytes" ? logged.size : 0,
        this.#openEnds.get(file) ?? 0,
      );
      if (offset > Math.max(size, this.#ends.get(connection + file) ?? 0)) {
        report(new Violation("PiecesContinueTheLog", `piece ${number} leaves a gap in ${file}`));
      }
      this.#ends.set(connection + file, offset + operation.bytes.length);
    }
  }

  #checkRecoveryWriter({ slot, epoch, kind, by }: EntryHeader, before: EntryHeader): void {
    const { successor, writer } = before;
    const isAccepted = this.acceptedSlots.has(slot - 1);
    const isOwner = successor?.tails !== undefined && by?.member === writer.member;
    if (by?.member !== successor?.member && !isOwner && !isAccepted) {
      throw new Violation("OnlyNamedMembersRelease", `${by?.member} wrote slot ${slot}`);
    }
    this.counts[kind === "release" ? "takeovers" : "rests"]++;
    if (kind !== "release" || !isAccepted || this.intactOwners(before).length > 0) return;
    this.counts.losses++;
    if (this.#deps.mayLoseRows) {
      this.#deps.rowChecker.acceptLoss(epoch, this.#deps.countRows(before.slot));
    }
  }

  #checkPieces({ header, operations }: Entry, after: number): void {
    const { connection = "", tails } = header.successor ?? {};
    const logged = tails?.logged ?? 0;
    if (logged === after && header.by === undefined) return;
    const pieces = this.#pieces.get(connection)?.slice(after, logged) ?? [];
    const decoded = pieces.map(decodePiece);
    const wanted = decoded.flatMap((piece) => piece.operations);
    this.counts.pieces += pieces.length;
    const isComplete = pieces.length > 0 && pieces.length === logged - after;
    // An entry that ends inside a group must not hold back a piece that was acknowledged.
    const keepsGroups = header.more
      ? decoded.every(({ more }) => more)
      : decoded.at(-1)?.more === false;
    const isSameKind = decoded.every(({ kind }) => kind === header.kind);
    const isSame = isSameKind && contentOf(wanted).equals(contentOf(operations));
    if (isComplete && keepsGroups && isSame) return;
    throw new Violation(
      "PiecesAreLoggedOnce",
      `slot ${header.slot} is not made of the pieces ${after + 1} to ${logged}`,
    );
  }
}

/** Returns what the operations change, in a form that doesn't depend on how appends are split. */
function contentOf(operations: readonly Operation[]): Buffer {
  return Buffer.concat(
    operations.flatMap((operation) => {
      if (operation.type === "append") return [operation.bytes];
      const name = Buffer.from(`${operation.type} ${"file" in operation ? operation.file : ""}`);
      if (operation.type !== "patch") return "bytes" in operation ? [name, operation.bytes] : name;
      const patches = operation.changes.flatMap((change) => change.patches);
      return [name, ...patches.map(({ bytes }) => bytes)];
    }),
  );
}
