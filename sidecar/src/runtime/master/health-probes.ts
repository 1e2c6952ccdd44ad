import { spawn } from "node:child_process";
import { request as requestHttps } from "node:https";
import { connect } from "node:net";
import { messageOf } from "../../base/errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { http } from "../../base/system/node-http.ts";
import type { Health, HealthCheck, HealthProbe } from "../../member/health.ts";

const reasonCharsMax = 300;
/** While the master waits for a barrier, the time that it has left stays the same. */
const WAIT_MS_MIN = 20;
const SILENT =
  " is open but silent: the master neither sent a byte nor closed the connection. If it works, use health.http or health.exec";

export interface ProbeEnvironment {
  /** The environment of `Exec` commands. */
  readonly env: NodeJS.ProcessEnv;
  readonly cwd: string | undefined;
}

/**
 * Builds the function that checks the master's health by a command, HTTP or TCP. Each call answers
 * once and leaves no process, socket or listener behind.
 */
export function healthProbe(check: HealthCheck, environment: ProbeEnvironment): HealthProbe {
  switch (check.type) {
    case "None":
      return () => Promise.resolve({ ok: true, reason: "its process runs" });
    case "Exec":
      return (signal) => answer(signal, (report) => runCommand(check.command, environment, report));
    case "Http":
      return (signal) => answer(signal, (report) => askHttp(check, report));
    case "Tcp":
      break;
  }
  return (signal, ownMs) => answer(signal, (report) => askTcp(check, report, ownMs));
}

type Report = (health: Health) => void;

/** `ask` starts a probe and returns its clean-up. Only the first report counts. */
function answer(signal: AbortSignal, ask: (report: Report) => () => void): Promise<Health> {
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

/** In its own process group, so that the command's children end with it. */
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
  let output = "";
  child.stderr.setEncoding("utf8");
  child.stderr.on("data", (text: string) => {
    output = (output + text).slice(-reasonCharsMax);
  });
  child.on("error", (error) => report({ ok: false, reason: `${file}: ${error.message}` }));
  // Only once: after that, the kernel may give the group's ID to another process.
  let group = child.pid;
  const endGroup = (): void => {
    if (group !== undefined) killGroup(group);
    group = undefined;
  };
  child.on("exit", (code) => {
    // A child that is left would keep stderr open.
    endGroup();
    if (code === 0) report({ ok: true, reason: `${file} exited with code 0` });
  });
  // All output was read, which may be later than the exit.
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

function askHttp(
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

/** The kernel accepts connections for a frozen process, so only a reaction shows that it runs. */
function askTcp(
  { host, port, reactionMs }: HealthCheck & { readonly type: "Tcp" },
  report: Report,
  ownMs: () => number = () => Infinity,
): () => void {
  const socket = connect({ host, port });
  const end = (ok: boolean, what: string): void => report({ ok, reason: `${host}:${port}${what}` });
  const reacted = (): void => end(true, " answers");
  socket.on("connect", () => {
    if (reactionMs === undefined) return end(true, " accepts connections");
    socket.on("data", reacted).on("end", reacted).end();
    socket.setTimeout(reactionMs).on("timeout", () => {
      const leftMs = reactionMs - ownMs();
      if (leftMs > 0) socket.setTimeout(Math.max(leftMs, WAIT_MS_MIN));
      else end(false, SILENT);
    });
  });
  socket.on("error", (error) =>
    // Some servers close each connection with a reset.
    errnoOf(error) === "ECONNRESET" ? reacted() : end(false, `: ${error.message}`),
  );
  return () => socket.destroy();
}
