import { spawn } from "node:child_process";
import { connect } from "node:net";
import { extname, join } from "node:path";
import { Duplex } from "node:stream";
import { messageOf, MetaMasterError } from "../base/errors.ts";
import type { DatabaseDirectory } from "./database-lockout.ts";

/** Opens a new connection to the watchdog. */
export type WatchdogConnector = () => Promise<Duplex>;

export interface WatchdogConfig {
  readonly databases: readonly DatabaseDirectory[];
  /** The folder for displaced `LOCK` files. */
  readonly displacedLocks: string;
}

/** Next to this file, both in the sources (.ts) and in the bundle (.js). */
const program = join(import.meta.dirname, `watchdog-main${extname(import.meta.filename)}`);
/** The smallest heap that V8 accepts. */
const flags = ["--max-old-space-size=16", "--max-semi-space-size=1", "--no-warnings"];
/** The file descriptor of the connection in a child: Node makes a socket pair for it. */
export const CHILD_FD = 3;

/** For a watchdog in its own container. */
export function socketConnector(path: string): WatchdogConnector {
  return () =>
    new Promise((resolve, reject) => {
      const socket = connect(path);
      socket.once("connect", () => resolve(socket));
      socket.once("error", (error) =>
        reject(unreachable(`no process answers at ${path} (${messageOf(error)})`)),
      );
    });
}

/**
 * Starts a watchdog as a child process. It protects less: when the kernel kills a container for its
 * memory, the watchdog dies with the sidecar.
 */
export function childProcessConnector({
  databases,
  displacedLocks,
}: WatchdogConfig): WatchdogConnector {
  const named = databases.flatMap(({ name, path }) => ["--database", `${name}=${path}`]);
  return () =>
    new Promise((resolve, reject) => {
      const child = spawn(
        process.execPath,
        [...flags, program, "--child", "--displaced-locks", displacedLocks, ...named],
        {
          stdio: ["ignore", "ignore", "inherit", "pipe"],
          cwd: "/",
          env: {},
        },
      );
      const stream = child.stdio[CHILD_FD];
      if (!(stream instanceof Duplex)) throw new Error("Node made no socket pair for the watchdog");
      child.once("spawn", () => resolve(stream));
      child.once("error", (error) =>
        reject(unreachable(`it could not be started (${messageOf(error)})`)),
      );
    });
}

function unreachable(why: string): MetaMasterError {
  return new MetaMasterError("WatchdogUnavailable", `There is no watchdog: ${why}.`);
}
