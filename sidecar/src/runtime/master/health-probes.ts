import { spawn } from "node:child_process";
import { request as requestHttps } from "node:https";
import { connect } from "node:net";
import { messageOf } from "../../base/errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { http } from "../../base/system/node-http.ts";
import type { Health, HealthCheck, HealthProbe } from "../../member/health.ts";
import { tcpSocketsAt } from "../proc/sockets.ts";

const reasonCharsMax = 300;
/**
 * The shortest time for which a TCP check waits again. While the master waits for a barrier, its
 * remaining time doesn't shrink, so a tiny remainder would be polled in a tight loop.
 */
const WAIT_MS_MIN = 20;
const SILENT =
  " is open but silent: the master neither sent a byte nor closed the connection. If it works, use health.http or health.exec";
const NOT_ACCEPTED =
  " is open, but the master doesn't accept the connection. If it is only busy, raise health.timeout or health.failureThreshold";

/** The environment variables and the working directory for the command of an `Exec` check. */
export interface ProbeEnvironment {
  readonly env: NodeJS.ProcessEnv;
  readonly cwd: string | undefined;
}

/**
 * Builds the function that checks the master's health by a command, HTTP or TCP. Each call answers
 * once and leaves no process, socket or listener behind. For the type `None`, the function checks
 * nothing and always reports success.
 */
export function healthProbe(check: HealthCheck, environment: ProbeEnvironment): HealthProbe {
  switch (check.type) {
    case "None":
      return () => Promise.resolve({ ok: true, reason: "its process runs" });
    case "Exec":
      return (signal) =>
        runProbe(signal, (report) => runCommand(check.command, environment, report));
    case "Http":
      return (signal) => runProbe(signal, (report) => probeHttp(check, report));
    case "Tcp":
      break;
  }
  return (signal, ownMs) => runProbe(signal, (report) => probeTcp(check, report, ownMs));
}

/** A container's HTTP probe, or without a path its TCP probe. */
export interface NetworkProbe {
  readonly port: number;
  readonly path?: string | undefined;
  readonly scheme: "HTTP" | "HTTPS";
  /** HTTP headers, each like `Host: example`. */
  readonly headers: readonly string[];
}

/** Converts a container's HTTP or TCP probe to a health check against `host`. */
export function checkOfProbe(
  { port, path, scheme, headers }: NetworkProbe,
  host: string,
): HealthCheck {
  if (path === undefined) return { type: "Tcp", host, port };
  const authority = host.includes(":") ? `[${host}]` : host;
  return {
    type: "Http",
    url: `${scheme.toLowerCase()}://${authority}:${port}${path}`,
    headers: Object.fromEntries(headers.map((line) => line.split(/: (.*)/s, 2))),
    // The kubelet accepts any too. The certificate is for the master's name, not the pod's address.
    acceptsAnyCertificate: true,
  };
}

type Report = (health: Health) => void;

/**
 * Runs one probe, resolves with the first result that it reports, and cleans it up. `ask` starts
 * the probe and returns its cleanup function. An exception or an aborted `signal` counts as
 * unhealthy, so this never rejects.
 */
function runProbe(signal: AbortSignal, ask: (report: Report) => () => void): Promise<Health> {
  return new Promise((resolve) => {
    let cleanUp: (() => void) | undefined;
    const report = (health: Health): void => {
      signal.removeEventListener("abort", onAbort);
      resolve({ ok: health.ok, reason: health.reason.slice(0, reasonCharsMax) });
      cleanUp?.();
    };
    const onAbort = (): void =>
      report({ ok: false, reason: `no answer: ${messageOf(signal.reason)}` });

    if (signal.aborted) {
      onAbort();
      return;
    }
    signal.addEventListener("abort", onAbort, { once: true });
    try {
      cleanUp = ask(report);
    } catch (error) {
      report({ ok: false, reason: messageOf(error) });
    }
  });
}

/**
 * Starts a command, and reports it as healthy if it exits with code 0. Returns a cleanup function
 * that kills it. The command gets its own process group, so that its children are killed with it.
 */
function runCommand(
  command: readonly [string, ...string[]],
  environment: ProbeEnvironment,
  report: Report,
): () => void {
  const [file, ...args] = command;
  const { env, cwd } = environment;
  const child = spawn(file, args, {
    env,
    cwd,
    detached: true,
    stdio: ["ignore", "ignore", "pipe"],
  });

  child.on("error", (error) => report({ ok: false, reason: `${file}: ${error.message}` }));
  // The command could not be started, and "error" follows. If there were no free file descriptors,
  // the child has no stderr either.
  if (child.pid === undefined) return () => undefined;

  let output = "";
  child.stderr.setEncoding("utf8");
  child.stderr.on("data", (text: string) => {
    output = (output + text).slice(-reasonCharsMax);
  });

  // Kill the group only once, because the kernel may then give its ID to another process.
  let group: number | undefined = child.pid;
  const endGroup = (): void => {
    if (group !== undefined) killGroup(group);
    group = undefined;
  };
  child.on("exit", (code) => {
    // A surviving child of the command would keep stderr open.
    endGroup();
    if (code === 0) report({ ok: true, reason: `${file} exited with code 0` });
  });
  // A failure is reported once all output has been read, which may be later than the exit.
  child.on("close", (code, killedBy) => {
    const how = code === null ? `ended by ${killedBy ?? "a signal"}` : `exited with code ${code}`;
    const reason = output === "" ? `${file} ${how}` : `${file} ${how}: ${output.trim()}`;
    report({ ok: code === 0, reason });
  });

  return () => {
    child.stderr.destroy();
    endGroup();
  };
}

function killGroup(pid: number): void {
  try {
    process.kill(-pid, "SIGKILL");
  } catch {
    // The group is gone.
  }
}

/**
 * Sends a GET request, and reports a status from 200 to 399 as healthy. Returns a cleanup function
 * that cancels the request.
 */
function probeHttp(
  { url, headers = {}, acceptsAnyCertificate = false }: HealthCheck & { readonly type: "Http" },
  report: Report,
): () => void {
  const request = (url.startsWith("https:") ? requestHttps : http.request)(url, {
    method: "GET",
    agent: false,
    headers,
    rejectUnauthorized: !acceptsAnyCertificate,
  });
  request.on("response", ({ statusCode = 0 }) => {
    report({ ok: statusCode >= 200 && statusCode < 400, reason: `${url} answered ${statusCode}` });
  });
  request.on("error", (error) => report({ ok: false, reason: `${url}: ${error.message}` }));
  request.end();
  return () => request.destroy();
}

/**
 * Connects to the master's port, and reports whether that works. Returns a cleanup function that
 * closes the socket.
 *
 * With `reactionMs`, the master must also send a byte or close the connection in that time, because
 * the kernel accepts connections even for a frozen process. `ownMs` returns the time that counts
 * against this limit, which excludes waits for barriers.
 */
function probeTcp(
  { host, port, reactionMs, mayStaySilent }: HealthCheck & { readonly type: "Tcp" },
  report: Report,
  ownMs: () => number = () => Infinity,
): () => void {
  const socket = connect({ host, port });
  const end = (ok: boolean, what: string): void => report({ ok, reason: `${host}:${port}${what}` });
  const reacted = (): void => end(true, " answers");
  const endIfAccepted = async (): Promise<void> => {
    const isAccepted = await wasAccepted(port, socket.localPort);
    end(isAccepted, isAccepted ? " accepts connections" : NOT_ACCEPTED);
  };
  socket.on("connect", () => {
    if (reactionMs === undefined) return end(true, " accepts connections");
    socket.on("data", reacted).on("end", reacted).end();
    socket.setTimeout(reactionMs).on("timeout", () => {
      const leftMs = reactionMs - ownMs();
      if (leftMs > 0) socket.setTimeout(Math.max(leftMs, WAIT_MS_MIN));
      else if (mayStaySilent === true) void endIfAccepted();
      else end(false, SILENT);
    });
  });
  socket.on("error", (error) =>
    // Some servers close each connection with a reset.
    errnoOf(error) === "ECONNRESET" ? reacted() : end(false, `: ${error.message}`),
  );
  return () => socket.destroy();
}

/**
 * Returns whether a process has accepted the connection from `clientPort` to its `port`. Until then
 * the kernel lists its end without an inode. Returns true if the kernel hides its sockets, because
 * nothing speaks against the master then.
 */
async function wasAccepted(port: number, clientPort = 0): Promise<boolean> {
  const sockets = await tcpSocketsAt([clientPort]).catch(() => []);
  return !sockets.some(
    (each) => each.port === port && each.remotePort === clientPort && each.inode === "0",
  );
}
