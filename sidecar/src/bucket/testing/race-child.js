// A process for open.test.ts: creates keys in a file bucket and prints those that it won.
import { writeSync } from "node:fs";
import { pathToFileURL } from "node:url";

const [root, number, count, dieAt] = process.argv.slice(2);
const { openBucket } = await import("../open.ts");
const { SystemClock } = await import("../../base/system/system-clock.ts");
const { SystemRandom } = await import("../../base/system/system-random.ts");
const components = {
  clock: new SystemClock(),
  random: new SystemRandom(),
  onRetry: () => undefined,
};
const bucket = await openBucket({ url: pathToFileURL(root).href }, components);
for (let i = 0; i < Number(count); i++) {
  const key = `log/${String(i).padStart(20, "0")}`;
  // Dies during this put, at a different point in every run.
  if (String(i) === dieAt) setTimeout(() => process.kill(process.pid, "SIGKILL"), i % 4);
  const answer = await bucket.putIfAbsent(key, Buffer.alloc(30_000, Number(number)), {});
  if (answer === "created") writeSync(1, `${key}\n`);
}
writeSync(1, "done\n");
