import { buildServers } from "./build-servers.ts";

/** Installs the object stores of the tests. Under CI=true a missing one is an error. */
const problems = await buildServers();
for (const problem of problems) console.log(`skipped: ${problem}`);
if (problems.length > 0 && process.env["CI"] === "true") process.exitCode = 1;
