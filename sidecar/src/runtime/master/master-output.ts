import { spawnSync, type ChildProcess } from "node:child_process";
import { closeSync, constants, mkdtempSync, openSync, rmSync } from "node:fs";
import { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable } from "node:stream";
import type { Clock } from "../../base/clock.ts";
import { standardError, standardOutput, type Output } from "../../base/output.ts";
import { redact } from "../../bucket/store-errors.ts";

const CHARS_MAX = 400;
/** A process that survives the master may keep the pipe open. */
const WAIT_MS_MAX = 100;
/** A longer line is passed on in parts. */
const LINE_BYTES_MAX = 16 * 1024;

interface Pipe {
  readonly reader: number;
  readonly writer: number;
}

/**
 * Passes the output of one run of a master on, and remembers the end of its standard error. It
 * always reads, so that the master neither waits for the reader of our output nor dies with it.
 */
export class MasterOutput {
  readonly #pipes = openPipes();
  #ended: Promise<unknown> | undefined;
  #text = "";

  /** For `spawn`: standard output and standard error. */
  get stdio(): readonly (number | "pipe")[] {
    return this.#pipes?.map(({ writer }) => writer) ?? ["pipe", "pipe"];
  }

  /** Call it after `spawn`, also if that has failed. */
  read(child: ChildProcess, output?: Output): void {
    const [out, error] = this.#pipes?.map(({ reader, writer }) => {
      closeSync(writer);
      return new Socket({ fd: reader, writable: false });
    }) ?? [child.stdout, child.stderr];
    if (!out || !error) return;
    error.on("data", (bytes: Buffer) => {
      const end = bytes.subarray(-8 * CHARS_MAX).toString("utf8");
      this.#text = (this.#text + end).slice(-2 * CHARS_MAX);
    });
    this.#ended = Promise.all([
      passOn(out, output ?? standardOutput),
      passOn(error, output ?? standardError),
    ]);
  }

  /** The last lines in one, once the master has ended; undefined if there are none. */
  async atExit(clock: Clock): Promise<string | undefined> {
    await Promise.race([this.#ended, clock.sleep(WAIT_MS_MAX)]);
    const lines = this.#text.split("\n").map((line) => line.trim());
    const text = lines.filter((line) => line !== "").join(" | ");
    if (text === "") return undefined;
    return redact(text.length <= CHARS_MAX ? text : `...${text.slice(-CHARS_MAX)}`);
  }
}

/** Whole lines, so that ours don't begin in the middle of one. Resolves when `stream` has closed. */
function passOn(stream: Readable, output: Output): Promise<void> {
  let rest: Buffer = Buffer.alloc(0);
  stream.on("error", () => undefined);
  stream.on("data", (more: Buffer) => {
    const bytes = Buffer.concat([rest, more]);
    const lineEnd = bytes.lastIndexOf("\n") + 1;
    const end = bytes.length - lineEnd > LINE_BYTES_MAX ? bytes.length : lineEnd;
    if (end > 0) output.write(bytes.subarray(0, end), "master");
    rest = bytes.subarray(end);
    const room = output.untilRoom();
    if (room === undefined) return;
    stream.pause();
    void room.then(() => stream.resume());
  });
  return new Promise((resolve) => {
    stream.once("close", () => {
      if (rest.length > 0) output.write(Buffer.concat([rest, Buffer.from("\n")]), "master");
      resolve();
    });
  });
}

/**
 * What Node calls a pipe is a socket, and a master with such an output can't open /dev/stdout. So
 * these are real ones. Undefined if there is no writable temporary directory or no `mkfifo`.
 */
function openPipes(): readonly Pipe[] | undefined {
  let folder: string | undefined;
  try {
    const made = (folder = mkdtempSync(join(tmpdir(), "metamaster-output-")));
    const paths = ["out", "error"].map((name) => join(made, name));
    spawnSync("mkfifo", paths, { stdio: "ignore", timeout: 1000 });
    return paths.map((path) => ({
      reader: openSync(path, constants.O_RDONLY | constants.O_NONBLOCK),
      writer: openSync(path, constants.O_WRONLY),
    }));
  } catch {
    return undefined;
  } finally {
    if (folder !== undefined) rmSync(folder, { recursive: true, force: true });
  }
}
