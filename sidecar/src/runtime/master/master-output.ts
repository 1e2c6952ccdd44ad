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
/**
 * How long to wait for the last output. A process that survives the master may keep a pipe open.
 */
const WAIT_MS_MAX = 100;
/** A longer line is passed on in parts. */
const LINE_BYTES_MAX = 16 * 1024;

interface Pipe {
  readonly reader: number;
  readonly writer: number;
}

/**
 * Forwards the output of one run of the master, and remembers the end of its standard error. It
 * keeps reading even if the reader of the sidecar's output hangs or exits, so that the master
 * neither hangs nor dies with that reader.
 */
export class MasterOutput {
  readonly #pipes = openPipes();
  #ended: Promise<unknown> | undefined;
  #text = "";

  /**
   * Returns the entries for standard output and standard error in the `stdio` option of `spawn`.
   */
  get stdio(): readonly (number | "pipe")[] {
    return this.#pipes?.map(({ writer }) => writer) ?? ["pipe", "pipe"];
  }

  /**
   * Starts to forward the child's output to `output`, by default to the sidecar's own streams. Call
   * it after `spawn`, even a failed one, because it also closes our writing ends of the pipes.
   */
  startForwarding(child: ChildProcess, output?: Output): void {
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
      forwardLines(out, output ?? standardOutput),
      forwardLines(error, output ?? standardError),
    ]);
  }

  /**
   * Waits up to 100 ms for the remaining output of an exited master, and returns the end of its
   * standard error as one line, with secrets redacted. Returns undefined if there is no such text.
   */
  async lastErrorLines(clock: Clock): Promise<string | undefined> {
    await Promise.race([this.#ended, clock.sleep(WAIT_MS_MAX)]);
    const lines = this.#text.split("\n").map((line) => line.trim());
    const text = lines.filter((line) => line !== "").join(" | ");
    if (text === "") return undefined;
    return redact(text.length <= CHARS_MAX ? text : `...${text.slice(-CHARS_MAX)}`);
  }
}

/**
 * Copies `stream` to `output` in whole lines, so that the sidecar's own lines don't begin in the
 * middle of one. A line above `LINE_BYTES_MAX` is passed on in parts. Briefly pauses `stream` if
 * `output` asks for that. Resolves when `stream` has closed.
 */
function forwardLines(stream: Readable, output: Output): Promise<void> {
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
 * Opens two real pipes for the master's standard output and standard error. What Node calls a pipe
 * is a socket, and a master with such an output can't open /dev/stdout. Returns undefined if there
 * is no writable temporary directory or no `mkfifo`.
 */
function openPipes(): readonly Pipe[] | undefined {
  let folder: string | undefined;
  try {
    folder = mkdtempSync(join(tmpdir(), "metamaster-output-"));
    const paths = [join(folder, "out"), join(folder, "error")];
    spawnSync("mkfifo", paths, { stdio: "ignore" });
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
