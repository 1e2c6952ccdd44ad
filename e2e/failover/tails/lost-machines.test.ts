import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import { installMariadb } from "../mariadb.ts";

const MAIN = new URL("main.ts", import.meta.url).pathname;

// `make faults` runs the whole table, also with Kvrocks.
test("MariaDB with OnSync loses no row that was acknowledged from the tails alone", async () => {
  await installMariadb();
  const only = "^the primary (is lost with its volume|can send only to clients)$";
  const args = [MAIN, "--server=mariadb", "--faults=2", `--only=${only}`];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(stdout).toMatch(/^mariadb lost none of \d+ acknowledged rows/m);
}, 600_000);
