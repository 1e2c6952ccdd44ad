/**
 * Gives the example master a journal: `node --import 'journal-writer.js?file=FILE&port=PORT'`. `GET
 * /OFFSET` writes 1 KB there, and syncs the journal.
 */

import { randomBytes } from "node:crypto";
import { fdatasyncSync, openSync, writeSync } from "node:fs";
import { createServer } from "node:http";

const { searchParams } = new URL(import.meta.url);
const file = openSync(searchParams.get("file") ?? "", "r+");
createServer((request, response) => {
  writeSync(file, randomBytes(1000), 0, 1000, Number(request.url?.slice(1)));
  fdatasyncSync(file);
  response.end();
})
  .listen(Number(searchParams.get("port")), "127.0.0.1")
  .unref();
