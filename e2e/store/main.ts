/** `make test-store`: the bucket contract and a failover, in a new prefix of a user's store. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { messageOf, MetaMasterError } from "../../sidecar/src/base/errors.ts";
import { errorText } from "../../sidecar/src/tools/cli/console.ts";
import { failOver } from "./own-failover.ts";
import { TestPrefix, type StoreAddress } from "./own-store.ts";

const USAGE =
  "make test-store BUCKET=s3://bucket/prefix [ENDPOINT=https://host:port] [REGION=name]";

// They would override the members' settings, and could lead them to a cluster that is in use.
for (const name of Object.keys(process.env)) {
  if (name.startsWith("METAMASTER_")) delete process.env[name];
}

const interrupted = new AbortController();
const { signal } = interrupted;
for (const name of ["SIGINT", "SIGTERM", "SIGHUP"]) {
  process.on(name, () => interrupted.abort(new Error(`Interrupted by ${name}.`)));
}

const failed: string[] = [];

/** Undefined if it has failed. */
async function step<T>(name: string, work: () => Promise<T>): Promise<T | undefined> {
  console.log(`== ${name}`);
  try {
    return await work();
  } catch (error) {
    console.log(error instanceof MetaMasterError ? errorText(error, false) : messageOf(error));
    failed.push(name);
    return undefined;
  }
}

function givenStore(): StoreAddress {
  const [url, endpoint, region] = ["BUCKET", "ENDPOINT", "REGION"].map(
    (name) => process.env[name] || undefined,
  );
  if (url === undefined) throw new Error(`BUCKET is missing. Run: ${USAGE}`);
  return { url, endpoint, region };
}

async function runContract(address: StoreAddress): Promise<void> {
  const jest = ["--experimental-vm-modules", "--no-warnings", "node_modules/jest/bin/jest.js"];
  const options = ["--config=e2e/store/jest.config.js", "--runInBand", "--verbose"];
  const child = spawn(process.execPath, [...jest, ...options], {
    stdio: ["ignore", "ignore", process.stdout],
    env: { ...process.env, STORE_ADDRESS: JSON.stringify(address) },
  });
  signal.addEventListener("abort", () => child.kill("SIGKILL"));
  const [code] = (await once(child, "close")) as [number | null];
  signal.throwIfAborted();
  if (code !== 0) throw new Error("The store has failed the tests that are marked above.");
}

const prefix = await step("Access", () => TestPrefix.below(givenStore(), signal));
if (prefix !== undefined) {
  console.log(`The tests write only to ${prefix.url}, and remove it afterwards.`);
  const tests = {
    "Conformance check": () => prefix.probe(signal),
    "Contract tests": () => runContract(prefix.part("contract")),
    Failover: async () => console.log(await failOver(prefix.part("failover"), signal)),
  };
  for (const [name, work] of Object.entries(tests)) {
    if (failed.length === 0) await step(name, () => (signal.throwIfAborted(), work()));
  }
  await step(`Removal of ${prefix.url}`, () => prefix.remove());
}
console.log(
  failed.length === 0
    ? "PASSED: the store has passed the contract tests and a failover."
    : `FAILED: ${failed.join(", ")}. The reason is above.`,
);
// An open socket to a store that doesn't answer would keep the process alive.
process.stdout.write("", () => process.exit(failed.length === 0 ? 0 : 1));
