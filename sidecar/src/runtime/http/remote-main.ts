import { parentPort, workerData } from "node:worker_threads";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { MemberView } from "./member-view.ts";
import { MemberHttp } from "./server.ts";
import type { ThreadConfig, ToMember, ToThread } from "./thread-messages.ts";

// This is the program of the worker thread that serves `http.remoteAddress`, which
// remote-listener.ts starts. It imports as little as possible, because its memory adds to the
// member's.

const LOG_EVERY_MS = 1000;

const config: ThreadConfig = workerData;
const clock = new SystemClock();
const send = (message: ToMember): void => parentPort?.postMessage(message, []);

let loggedMs = -Infinity;

/**
 * Returns a logger method that forwards messages to the member's thread, without their fields. All
 * levels together forward one message per second and drop the rest, because a client may be able to
 * cause the same error again and again.
 */
function makeLoggerMethod(level: keyof Logger): Logger[keyof Logger] {
  return (_fields, message) => {
    if (clock.monotonicMs() - loggedMs < LOG_EVERY_MS) return;
    loggedMs = clock.monotonicMs();
    send({ type: "log", level, message });
  };
}

const logger = {
  debug: makeLoggerMethod("debug"),
  info: makeLoggerMethod("info"),
  warn: makeLoggerMethod("warn"),
  error: makeLoggerMethod("error"),
};
const member = new MemberView(config, { clock, send });
const certificate = config.hasCertificate
  ? { current: async () => (await member.ask({ ask: "certificate" })).certificate }
  : undefined;
const server = new MemberHttp(
  {
    address: config.address,
    access: { from: "Anywhere", statusToken: config.statusToken },
    certificate,
  },
  { clock, logger, member },
);

parentPort?.on("message", (message: ToThread) => {
  if (message.type === "answer") member.deliverAnswer(message.id, message.answer, message.state);
  else void server.close().then(() => parentPort?.close());
});

try {
  send({ type: "listening", address: await server.listen() });
} catch (error) {
  if (!(error instanceof MetaMasterError)) throw error;
  send({ type: "failed", code: error.code, message: error.message, hint: error.hint });
}
