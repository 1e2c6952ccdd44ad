import { buildServers } from "./build-servers.ts";

/** Installs the object stores of the tests. A missing one is an error. */
const problems = await buildServers();
for (const problem of problems) console.error(problem);
if (problems.length > 0) process.exitCode = 1;
