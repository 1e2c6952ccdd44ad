import type { PeerConnection } from "../../src/base/peer-network.ts";
import { decodeMessage, encodeMessage } from "../../src/member/successor/peer-messages.ts";
import { overriding } from "../bugs/patching.ts";
import type { Machine } from "../cluster/machine.ts";

/**
 * Makes the next processes of a machine introduce themselves as version 0.4.0 does, which is
 * without a secret.
 */
export function makeOld({ peer }: Pick<Machine, "peer">): void {
  const open = peer.open.bind(peer);
  peer.open = (...given) => {
    const network = open(...given);
    return overriding(network, {
      connect: async (...to) => withoutSecret(await network.connect(...to)),
    });
  };
}

function withoutSecret(connection: PeerConnection): PeerConnection {
  return overriding(connection, {
    send: (bytes) => {
      const message = decodeMessage(bytes);
      if (message?.type !== "Hello") return connection.send(bytes);
      const hello = { ...message.hello, secret: undefined };
      connection.send(encodeMessage({ ...message, hello }));
    },
  });
}
