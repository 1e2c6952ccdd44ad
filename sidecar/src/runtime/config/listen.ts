import type { Server } from "node:net";
import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { EVERYWHERE, formatAddress, type Address } from "./address.ts";

/** When the kernel's queue of new connections is full, a client tries again only after a second. */
const BACKLOG = 4096;

export interface ListenTexts {
  /** What to do if another process uses the address. */
  readonly inUse: string;
  /** The code of every other error, and what to do then. */
  readonly code: ErrorCode;
  readonly invalid: string;
}

/** Listens on a configured address. Throws `AddressInUse` or the given code (invalid). */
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
