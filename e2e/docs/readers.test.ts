import { basename } from "node:path";
import { expect, test } from "@jest/globals";
import { statusSchema } from "../../api/src/status.ts";
import { STATUS_WORDS } from "../../kubectl/src/status-text.ts";
import { SUCCESSOR_PROBLEMS } from "../../sidecar/src/member/successor/successor-status.ts";
import { DURABILITY_REASONS } from "../../sidecar/src/runtime/durability/protection.ts";
import { STATUS_LABELS } from "../../sidecar/src/tools/cli/status-text.ts";
import { TAKEOVER_PHASES } from "../../sidecar/src/tools/cli/takeover-text.ts";
import { PLAIN_ALERTS } from "../chart/plain-alerts.ts";
import { filesOf, textOf } from "./documents.ts";

// What a reader needs who is new to the project, or has no Kubernetes.

test("the reference explains each label, role and reason of both `status` commands", () => {
  const explained = [...textOf("docs/reference/status.md").matchAll(/^\| (.*?) +\| \S/gm)].flatMap(
    ([, cell = ""]) => [...cell.matchAll(/`(.*?)`/g)].map(([, word]) => word),
  );
  const printed = [
    ...STATUS_LABELS,
    ...STATUS_WORDS,
    ...statusSchema.shape.role.options,
    ...TAKEOVER_PHASES.map(([, text]) => text),
    ...Object.keys({ ...DURABILITY_REASONS, ...SUCCESSOR_PROBLEMS }),
  ];
  expect(printed.filter((word) => !explained.includes(word))).toEqual([]);
});

test("Limits has at most 80 items (else: details belong in a reference page or a remedy)", () =>
  expect(textOf("docs/limits.md").match(/^- /gm)?.length).toBeLessThanOrEqual(80));

/** Words of the code, or with a second meaning, and what a user reads instead. */
const AVOIDED: Readonly<Record<string, RegExp>> = {
  "epoch, or time as primary": /\b(a|its|the|each|next) term\b/i,
  takeover: /\bpromotions?\b/i,
  upload: /\b(a|one|each|next|million) puts?\b|\b(shipper|shipped|ships)\b/i,
  "volume, or PersistentVolumeClaim": /\b(the|its|volume) claims\b|\bclaim `data-/i,
  version: /\b(this|no|a newer|an older) release\b/i,
};

test.each(
  filesOf("docs/{{guides,operations,runbooks}/*,concepts,limits,guarantees,reference/status}.md"),
)("%s uses the words of Concepts", (path) => {
  const text = textOf(path).replaceAll(/\s+/g, " ");
  const found = Object.entries(AVOIDED).flatMap(([better, pattern]) =>
    (pattern.exec(text) ?? []).slice(0, 1).map((words) => `"${words}": write ${better}`),
  );
  expect(found).toEqual([]);
});

test.each(filesOf("docs/runbooks/MetaMaster*.md"))("%s works on plain machines", (path) => {
  const text = textOf(path);
  if (/^Only on Kubernetes: /m.test(text)) {
    expect(textOf(PLAIN_ALERTS)).not.toContain(basename(path, ".md"));
    return;
  }
  expect(text).toMatch(/^On plain machines[^`]*```\n(metamaster|journalctl) /m);
  const forAll = text
    .replace(/^### On Kubernetes$[^]*/m, "")
    .replace(/^On Kubernetes:\s+```[^]*?```/m, "");
  const unmarked = forAll
    .split(/\n\n|\n(?=- |\d\. )/)
    .filter((part) => /\b(kubectl|helm|pods?|nodes?|operator|spec|chart|Secret)\b/.test(part))
    .filter((part) => !part.includes("Kubernetes"));
  expect(unmarked).toEqual([]);
});
