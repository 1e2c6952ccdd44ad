// The client of the quick start, which runs in the pod of client.yaml. Each run adds some rows, and
// checks that the master still has those of all earlier runs.
import { equal } from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const NEW_ROWS = 20;
/** Holds the number of rows that the master has acknowledged to this pod. */
const COUNT_FILE = "/state/rows";
const deadline = Date.now() + 120_000;
let longestMs = 0;

/**
 * Sends a request for one row and returns the JSON answer, also that of a 404. Retries other
 * failures until the deadline, because there may be no primary for a while.
 */
async function request(row, options) {
  const url = `http://meta-primary:8080/kv/${process.env.HOSTNAME}-${row}`;
  const startMs = Date.now();
  for (;;) {
    try {
      const response = await fetch(url, { ...options, signal: AbortSignal.timeout(2000) });
      if (!response.ok && response.status !== 404) {
        throw new Error(`${url} answers ${response.status}: ${await response.text()}`);
      }
      longestMs = Math.max(longestMs, Date.now() - startMs);
      return await response.json();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(200);
    }
  }
}

const existing = existsSync(COUNT_FILE) ? Number(readFileSync(COUNT_FILE, "utf8")) : 0;
const total = existing + NEW_ROWS;
for (let row = 0; row < total; row++) {
  if (row >= existing) await request(row, { method: "PUT", body: `${row}` });
  equal((await request(row)).value, `${row}`, `The acknowledged row ${row} is lost`);
}
writeFileSync(COUNT_FILE, `${total}`);

const longest = (longestMs / 1000).toFixed(1);
console.log(
  `The client has found its ${existing} rows and added ${NEW_ROWS}. Its longest wait was ${longest} s.`,
);
