// The client of check.sh, which runs in a pod. Arguments: PREFIX EXISTING TOTAL.
import { equal } from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

const prefix = process.argv[2];
const [existing, total] = process.argv.slice(3).map(Number);
const deadline = Date.now() + 120_000;

/**
 * Sends a request for one row and returns the JSON answer, also that of a 404. Retries other
 * failures until the deadline, because there may be no primary for a while.
 */
async function request(row, options) {
  const url = `http://meta-primary:8080/kv/${prefix}-${row}`;
  for (;;) {
    try {
      const response = await fetch(url, { ...options, signal: AbortSignal.timeout(5000) });
      if (response.ok || response.status === 404) return await response.json();
      throw new Error(`${url} answers ${response.status}: ${await response.text()}`);
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(200);
    }
  }
}

for (let row = 0; row < total; row++) {
  if (row >= existing) await request(row, { method: "PUT", body: `${row}` });
  equal((await request(row)).value, `${row}`, `The acknowledged row ${row} is lost`);
}
console.log(`The client has found its ${existing} rows and added ${total - existing}.`);
