import type { Server } from "node:net";
import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { EVERYWHERE, formatAddress, type Address } from "./address.ts";

/**
 * The length of the kernel's queue of new connections. It is large because a client that finds the
 * queue full tries again only after a second.
 */
const BACKLOG = 4096;

/** The hints and the code for the errors of `listen`. */
export interface ListenTexts {
  /** What to do if another process uses the address. */
  readonly inUse: string;
  /** The code of every other error. */
  readonly code: ErrorCode;
  /** What to do after any other error. */
  readonly invalid: string;
}

/**
 * Makes `server` listen on a configured address. Throws `AddressInUse`, or for any other failure
 * the given code (invalid).
 */
export async function listen(
  server: Server,
  address: Address,
  { inUse, code, invalid }: ListenTexts,
  backlog = BACKLOG,
): Promise<void> {
  const { host, port } = address;
  const where = formatAddress(address);
  await new Promise<void>((resolve, reject) => {
    const fail = (cause: Error): void => {
      const isInUse = "code" in cause && cause.code === "EADDRINUSE";
      const message = isInUse
        ? `${where} is in use by another process.`
        : `Can't listen on ${where}: ${cause.message}.`;
      const more = { cause, hint: isInUse ? inUse : invalid, details: { address: where } };
      reject(new MetaMasterError(isInUse ? "AddressInUse" : code, message, more));
    };
    server.once("error", fail);
    server.listen({ ...(host === EVERYWHERE ? {} : { host }), port, backlog }, () => {
      server.off("error", fail);
      resolve();
    });
  });
}
