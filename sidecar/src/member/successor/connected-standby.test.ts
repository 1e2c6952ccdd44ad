import { expect, test } from "@jest/globals";
import type { PeerConnection } from "../../base/peer-network.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { ConnectedStandby } from "./connected-standby.ts";
import type { Hello } from "./peer-messages.ts";

test.each([1, 99])("a confirmation up to %i doesn't cover the piece that it sets off", (number) => {
  const connection = { id: "c", send: () => undefined } as unknown as PeerConnection;
  const standby = new ConnectedStandby({} as Hello, connection, new ManualClock());
  const synced: number[] = [];
  const send = (piece: number): void =>
    standby.sendPiece({ number: piece, bytes: Buffer.alloc(1) }, 0, () => {
      synced.push(piece);
      if (piece === 1) send(2);
    });

  send(1);
  standby.handleMessage({ type: "Synced", number });
  expect(synced).toEqual([1]);
  standby.handleMessage({ type: "Synced", number: 2 });
  expect(synced).toEqual([1, 2]);
});
