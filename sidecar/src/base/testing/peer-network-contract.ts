import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { PEER_MESSAGE_BYTES_MAX, type PeerConnection, type PeerNetwork } from "../peer-network.ts";

export interface PeerNetworkSubject {
  readonly primary: PeerNetwork;
  readonly standby: PeerNetwork;
  /** Lets the network work until `isDone`. */
  until(isDone: () => boolean): Promise<void>;
  dispose(): Promise<void>;
}

/** One end of a connection, and what it has received. */
export class RecordedEnd {
  readonly connection: PeerConnection;
  readonly messages: Buffer[] = [];
  readonly closedReasons: string[] = [];

  constructor(connection: PeerConnection) {
    this.connection = connection;
    connection.receive({
      message: (bytes) =>
        this.messages.push(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)),
      closed: (reason) => this.closedReasons.push(reason),
    });
  }

  get texts(): readonly string[] {
    return this.messages.map(String);
  }

  send(...texts: readonly string[]): void {
    for (const text of texts) this.connection.send(Buffer.from(text));
  }
}

const ENDS = ["accepted", "dialed"] as const;
const other = (name: (typeof ENDS)[number]): (typeof ENDS)[number] =>
  name === "accepted" ? "dialed" : "accepted";

/** Tests for every PeerNetwork. Only the real one has limits for strangers, and tests them itself. */
export function describePeerNetworkContract(
  name: string,
  make: () => Promise<PeerNetworkSubject>,
): void {
  describe(`the peer network contract of ${name}`, () => {
    let subject: PeerNetworkSubject;
    let term: AbortController;
    let accepted: RecordedEnd[];
    const accept = (): void => {
      term = new AbortController();
      subject.primary.accept((made) => accepted.push(new RecordedEnd(made)), term.signal);
    };
    beforeEach(async () => {
      subject = await make();
      accepted = [];
    });
    afterEach(() => subject.dispose());

    /** The new end, or the error. */
    const dial = async (
      to = subject.primary.endpoint,
      signal = new AbortController().signal,
    ): Promise<unknown> => {
      let outcome: unknown;
      subject.standby.connect(to, signal).then(
        (made) => (outcome = new RecordedEnd(made)),
        (error: unknown) => (outcome = error),
      );
      await subject.until(() => outcome !== undefined);
      return outcome;
    };
    const pair = async (): Promise<Record<(typeof ENDS)[number], RecordedEnd>> => {
      accept();
      const before = accepted.length;
      const dialed = await dial();
      if (!(dialed instanceof RecordedEnd)) throw dialed;
      await subject.until(() => accepted.length > before);
      const end = accepted[before] as RecordedEnd;
      end.connection.trust();
      return { accepted: end, dialed };
    };
    const unreachable = { code: "PeerUnreachable", kind: "transient" };

    test("both ends know an ID that no other connection has", async () => {
      const one = await pair();
      const two = await pair();
      expect(one.dialed.connection.id).toMatch(/^[0-9a-f]{32}$/);
      expect(one.accepted.connection.id).toBe(one.dialed.connection.id);
      expect(two.accepted.connection.id).toBe(two.dialed.connection.id);
      expect(two.dialed.connection.id).not.toBe(one.dialed.connection.id);
    });

    test.each(ENDS)("messages of the %s end arrive whole and in order", async (from) => {
      const ends = await pair();
      const sizes = [0, 1, 3, 4, 16_379, 16_380, 16_384, PEER_MESSAGE_BYTES_MAX, 0, 70_000, 13];
      const sent = sizes.map((size, index) => Buffer.alloc(size, `message ${index}`));
      for (const message of sent) ends[from].connection.send(message);
      const { messages } = ends[other(from)];
      await subject.until(() => messages.length >= sent.length);
      expect(messages.map((each, index) => sent[index]?.equals(each))).toEqual(
        sent.map(() => true),
      );
    });

    test.each(ENDS)(
      "the %s end's messages arrive after it has closed, and it gets no more",
      async (from) => {
        const ends = await pair();
        const closing = ends[from];
        const staying = ends[other(from)];
        staying.send("crosses the close");
        closing.send("x".repeat(PEER_MESSAGE_BYTES_MAX), "last");
        closing.connection.close();
        closing.connection.close();
        closing.send("too late");
        await subject.until(() => staying.closedReasons.length > 0);
        staying.send("too late");
        expect(staying.texts.slice(1)).toEqual(["last"]);
        expect(staying.closedReasons).toHaveLength(1);
        expect([...closing.texts, ...closing.closedReasons]).toEqual([]);
      },
    );

    test("a message that is too large ends the connection", async () => {
      const ends = await pair();
      ends.dialed.connection.send(Buffer.alloc(PEER_MESSAGE_BYTES_MAX + 1));
      await subject.until(() => ENDS.every((each) => ends[each].closedReasons.length > 0));
      expect(ends.accepted.messages).toHaveLength(0);
    });

    test("callers are refused before and after a term, and old connections stay", async () => {
      expect(await dial()).toMatchObject(unreachable);
      const ends = await pair();
      term.abort();
      expect(await dial()).toMatchObject(unreachable);
      ends.dialed.send("still here");
      await subject.until(() => ends.accepted.messages.length > 0);
      expect(accepted).toHaveLength(1);
    });

    test("another run at the same address is not reached", async () => {
      accept();
      const { fingerprint } = subject.standby.endpoint;
      expect(await dial({ ...subject.primary.endpoint, fingerprint })).toMatchObject(unreachable);
      expect(accepted).toEqual([]);
    });

    test.each(["before", "during"])(
      "an abort %s the call rejects with its reason",
      async (when) => {
        accept();
        const call = new AbortController();
        const reason = new Error("no longer needed");
        if (when === "before") call.abort(reason);
        const dialing = dial(subject.primary.endpoint, call.signal);
        call.abort(reason);
        expect(await dialing).toBe(reason);
      },
    );
  });
}
