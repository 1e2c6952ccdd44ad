import type { Clock } from "../../src/base/clock.ts";
import type { PeerConnection } from "../../src/base/peer-network.ts";
import type { Draft } from "../../src/log/log-types.ts";
import { EpochWriter } from "../../src/member/term/epoch-writer.ts";
import { AppendQueue } from "../../src/replica/ship/append/append-queue.ts";
import { ConnectedPrimary } from "../../src/member/successor/connected-primary.ts";
import { ConnectedStandby } from "../../src/member/successor/connected-standby.ts";
import { decodeMessage, encodeMessage } from "../../src/member/successor/peer-messages.ts";
import { PrimaryLink } from "../../src/member/successor/primary-link.ts";
import { PieceQueue } from "../../src/member/successor/piece-queue.ts";
import { noFaults } from "../environment/network.ts";
import type { Profile, SuccessorScript } from "../profile.ts";
import { inScript } from "./in-script.ts";
import { overriding, patched, patchedGetter, undoAll } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

// The comments name the broken rules of the model checkers in models/.

const slowBucket = (): Partial<Profile> => ({ network: { ...noFaults, delayMsMax: 40 } });
const isNaming = (draft: Draft): boolean => draft.kind === "successor" && !!draft.successor;
const isDrop = (draft: Draft): boolean => draft.kind === "successor" && !draft.successor;
/** A drop is sent only once another entry has succeeded, which is usually a heartbeat. */
const isPartOfDrop = (draft: Draft): boolean => isDrop(draft) || draft.kind === "heartbeat";

/** `any-member-claims`: standbys don't look at the tails that the log names. */
function claimDespiteTails(): PlantedBug {
  return {
    ...inScript("LostBoth"),
    follower: (follower) =>
      overriding(follower, {
        poll: async (signal) =>
          (await follower.poll(signal)).map((entry) => ({
            ...entry,
            header: { ...entry.header, successor: undefined },
          })),
      }),
  };
}

/** `empty-rest`: such an entry would complete an unfinished group. */
function appendEmptyRest(): PlantedBug {
  return {
    ...inScript("LostPrimary", {}, ({ ship }) => ({ ship: { ...ship, maxDelayMs: 5 } })),
    replication: (replication) => ({
      ...replication,
      recoveryWriter: async (last, end, signal) => {
        const writer = await replication.recoveryWriter(last, end, signal);
        const { successor } = last;
        const empty = { operations: [], sequences: [], more: false, successor };
        let isFirst = true;
        return {
          position: end,
          lastError: undefined,
          append: async (draft) => {
            if (isFirst && draft.kind === "release") {
              await writer.append({ kind: "wal", ...empty }, signal);
            }
            isFirst = false;
            return await writer.append(draft, signal);
          },
        };
      },
    }),
  };
}

/** `counts-early`: pieces are sent before the entry that names the tails is durable. */
function sendPiecesEarly(): PlantedBug {
  return {
    ...inScript("SlowNaming", { checkedShare: 0.5 }),
    install: () =>
      undoAll(
        countEveryPiece(),
        patched(
          EpochWriter.prototype,
          "append",
          (append) =>
            async function (this: EpochWriter, draft, signal) {
              const appended = append.call(this, draft, signal);
              if (!isNaming(draft)) return await appended;
              appended.catch(() => undefined);
              return { ...({} as Awaited<typeof appended>), position: this.position };
            },
        ),
      ),
  };
}

/** A piece counts before the log says that one was synced. */
function countFirstPieces(): PlantedBug {
  return { ...inScript("DamagedTail", { tailFault: "RollBack" }), install: countEveryPiece };
}

function countEveryPiece(): () => void {
  return inQueue(
    "begin",
    (begin) =>
      function (this: PieceQueue, tails) {
        return begin.call(this, tails, () => Promise.resolve());
      },
  );
}

function inQueue<K extends keyof PieceQueue>(
  name: K,
  make: (old: PieceQueue[K]) => PieceQueue[K],
): () => void {
  return patched(PieceQueue.prototype, name, make);
}

/** `counts-late`: pieces are sent until the drop is durable. */
function sendPiecesDuringDrop(): PlantedBug {
  return {
    ...inScript("LostSuccessor", {}, slowBucket),
    install: () =>
      inQueue(
        "appendInOrder",
        (append) =>
          async function (this: PieceQueue, draft, store, signal) {
            if (!isDrop(draft)) return await append.call(this, draft, store, signal);
            const unnoticed = { ...draft, kind: "heartbeat" } as const;
            const appended = await append.call(this, unnoticed, () => store(draft), signal);
            return await append.call(this, draft, async () => appended, signal);
          },
      ),
  };
}

/** `drop-overtakes` */
function dropBeforePieces(): PlantedBug {
  return {
    ...inScript("LostSuccessor", {}, ({ ship }) => ({ ship: { ...ship, maxDelayMs: 500 } })),
    install: () =>
      inQueue(
        "appendInOrder",
        (append) =>
          function (this: PieceQueue, draft, store, signal) {
            const early = isDrop(draft) ? store(draft) : undefined;
            early?.catch(() => undefined);
            return append.call(this, draft, (whole) => early ?? store(whole), signal);
          },
      ),
  };
}

/** `passes-an-entry`: a piece doesn't wait for earlier data that goes to the bucket alone. */
function passEarlierEntry(): PlantedBug {
  return {
    ...inScript("LostBoth", { tailBytes: 4096 }, ({ master }) => ({
      ...slowBucket(),
      master: {
        process: { ...master.process, jobEveryMs: 10_000 },
        workload: { ...master.workload, hugeShare: 0.15, hugeBytes: 5000 },
      },
    })),
    install: () =>
      undoAll(
        patchedGetter(AppendQueue.prototype, "hasEntryInFlight", () => false),
        inQueue(
          "appendInOrder",
          (append) =>
            function (this: PieceQueue, draft, store, signal) {
              const { kind } = draft;
              const unnoticed = kind === "wal" ? ({ ...draft, kind: "heartbeat" } as const) : draft;
              return append.call(this, unnoticed, (whole) => store({ ...whole, kind }), signal);
            },
        ),
      ),
  };
}

function keptOpen(connection: PeerConnection, clock: Clock): PeerConnection {
  let isClosed = false;
  const answer = (bytes: Uint8Array): void => {
    const message = decodeMessage(bytes);
    if (message?.type !== "Piece") {
      connection.send(encodeMessage({ type: "Grant", slot: -1, receivedBytes: 0 }));
    } else {
      clock.after(5, () =>
        connection.send(encodeMessage({ type: "Synced", number: message.piece.number })),
      );
    }
  };
  return overriding(connection, {
    close: () => void (isClosed = true),
    receive: (receiver) =>
      connection.receive({
        ...receiver,
        message: (bytes) => (isClosed ? answer(bytes) : receiver.message(bytes)),
      }),
  });
}

/** `keeps-connection`: the successor still answers after it has begun to release. */
function answerAfterRelease(): PlantedBug {
  return {
    // With a clock that runs, the term is over before an answer can arrive.
    ...inScript("StoppedClock"),
    peers: (peers, { clock }) =>
      overriding(peers, {
        connect: async (...given) => keptOpen(await peers.connect(...given), clock),
      }),
  };
}

/** `needs-late` and `drops-early`: no grant is needed while this entry is on its way. */
function leadWithoutGrant(script: SuccessorScript, isIt: (draft: Draft) => boolean): PlantedBug {
  const writing = new Set<string>();
  return {
    ...inScript(script),
    writer: (writer) =>
      overriding(writer, {
        append: async (draft, signal) => {
          if (isIt(draft)) writing.add(writer.writer.nonce);
          const appended = await writer.append(draft, signal);
          if (isIt(draft)) writing.delete(writer.writer.nonce);
          return appended;
        },
      }),
    election: (election) =>
      overriding(election, {
        lead: (term, signal) => {
          const grant = (): ReturnType<NonNullable<typeof term.grant>> =>
            writing.has(term.writer.writer.nonce) ? undefined : term.grant?.();
          return election.lead({ ...term, grant }, signal);
        },
      }),
  };
}

/** `counts-grants-late`: a grant counts from its arrival, not from its ping. */
function countGrantFromAnswer(): PlantedBug {
  let arrivedMs = 0;
  return {
    ...inScript("SlowDrop"),
    peers: (peers, { clock }) =>
      overriding(peers, {
        accept: (onConnection, signal) =>
          peers.accept((connection) => {
            const receive: PeerConnection["receive"] = (receiver) =>
              connection.receive({
                ...receiver,
                message: (bytes) => {
                  arrivedMs = clock.monotonicMs();
                  receiver.message(bytes);
                },
              });
            onConnection(overriding(connection, { receive }));
          }, signal),
      }),
    install: () =>
      patched(
        ConnectedStandby.prototype,
        "handleMessage",
        (received) =>
          function (this: ConnectedStandby, message) {
            received.call(this, message);
            if (message?.type === "Grant" && !this.hasLeft) this.grantedMs = arrivedMs;
          },
      ),
  };
}

function withRight(mayRelease: ConnectedPrimary["mayRelease"]): Pick<PlantedBug, "install"> {
  return {
    install: () =>
      undoAll(
        patched(ConnectedPrimary.prototype, "mayRelease", () => mayRelease),
        patched(PrimaryLink.prototype, "mayBeLeading", () => () => false),
      ),
  };
}

function shortened(bytes: Uint8Array): Uint8Array {
  const message = decodeMessage(bytes);
  if (message?.type !== "Ping") return bytes;
  return encodeMessage({ ...message, detectionMs: message.detectionMs / 4 });
}

/** `short-wait` */
function releaseBeforeDetection(): PlantedBug {
  const mayRelease = Reflect.get(ConnectedPrimary.prototype, "mayRelease");
  return {
    ...inScript("SlowDrop"),
    ...withRight(function (this: ConnectedPrimary, successor) {
      return mayRelease.call(this, successor && { ...successor, detectionMs: 0 });
    }),
    peers: (peers) =>
      overriding(peers, {
        accept: (onConnection, signal) =>
          peers.accept((connection) => {
            const send = (bytes: Uint8Array): void => connection.send(shortened(bytes));
            onConnection(overriding(connection, { send }));
          }, signal),
      }),
  };
}

const isAnyNamed: ConnectedPrimary["mayRelease"] = (successor) => successor !== undefined;

/** `any-standby-releases` */
function releaseWithoutBeingNamed(): PlantedBug {
  // While the log names tails, another rule already stops a standby that has none.
  return { ...inScript("LostPrimary", { waitFor: "Bucket" }), ...withRight(isAnyNamed) };
}

export const successorBugs: Readonly<Record<string, () => PlantedBug>> = {
  claimDespiteTails,
  appendEmptyRest,
  sendPiecesEarly,
  countFirstPieces,
  sendPiecesDuringDrop,
  dropBeforePieces,
  passEarlierEntry,
  answerAfterRelease,
  needGrantAfterNaming: () => leadWithoutGrant("SlowNaming", isNaming),
  needNoGrantDuringDrop: () => leadWithoutGrant("SlowDrop", isPartOfDrop),
  countGrantFromAnswer,
  releaseBeforeDetection,
  releaseWithoutBeingNamed,
};
