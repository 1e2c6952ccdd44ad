import { expect, test } from "@jest/globals";
import { isAboutOthers } from "./report-command.ts";

const cluster = { metadata: { name: "meta", namespace: "x" } };

test.each([
  {},
  { namespace: "x" },
  { key: "x/meta" },
  { key: "x/meta-backup-29000000" },
  { kind: "MetaMasterCluster", object: "x/meta" },
  { kind: "Pod", object: "x/meta-2" },
  { kind: "Pod", object: "x/meta-drill-29000000-b7x2k" },
  { kind: "Job", object: "x/meta-backup-check" },
  { kind: "CronJob", namespace: "x", name: "meta-backup" },
  { kind: "Service", namespace: "x", name: "meta-primary" },
])("a report of x/meta includes the operator's log line %j", (fields) => {
  expect(isAboutOthers(JSON.stringify(fields), cluster)).toBe(false);
});

test.each([
  { namespace: "y" },
  { key: "y/meta" },
  { key: "x/metadata" },
  { key: "x/meta-prod" },
  { key: "x/meta-2" },
  { key: "x/meta-backup" },
  { kind: "MetaMasterCluster", object: "x/meta-2" },
  { kind: "StatefulSet", object: "x/meta-standby" },
  { kind: "Pod", object: "x/meta-prod-0" },
  { kind: "Pod", object: "x/meta-2-0" },
  { kind: "Pod", object: "x/meta-backup-0" },
  { kind: "Job", object: "x/meta-prod-backup-check" },
  { kind: "Service", namespace: "x", name: "meta-prod-primary" },
])("a report of x/meta leaves out the operator's log line %j", (fields) => {
  expect(isAboutOthers(JSON.stringify(fields), cluster)).toBe(true);
});

test("a report includes plain text of the operator, but no truncated JSON line", () => {
  expect(isAboutOthers("FATAL ERROR: out of memory", cluster)).toBe(false);
  expect(isAboutOthers('{"key":"x/other","msg":"Can', cluster)).toBe(true);
});
