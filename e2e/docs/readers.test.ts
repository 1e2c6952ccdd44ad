import { expect, test } from "@jest/globals";
import { statusSchema } from "../../api/src/status.ts";
import { STATUS_WORDS } from "../../kubectl/src/status-text.ts";
import { TAKEOVER_PHASES } from "../../api/src/takeover.ts";
import { SUCCESSOR_PROBLEMS } from "../../sidecar/src/member/successor/successor-status.ts";
import { DURABILITY_REASONS } from "../../sidecar/src/runtime/durability/protection.ts";
import { STATUS_LABELS } from "../../sidecar/src/tools/cli/status-text.ts";
import { PLAIN_ALERTS } from "../chart/plain-alerts.ts";
import { textOf } from "./documents.ts";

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

const troubleshooting = textOf("docs/runbooks/README.md");
const alertSections = [...troubleshooting.matchAll(/^### (MetaMaster\w+)\n([^]*?)(?=^#)/gm)].map(
  ([, alert = "", text = ""]) => ({ alert, text }),
);

test("Troubleshooting begins with commands for plain machines", () => {
  expect(troubleshooting).toMatch(/^On plain machines[^`]*```\nmetamaster status\njournalctl /m);
});

test.each(alertSections)("the remedies for $alert work on plain machines", ({ alert, text }) => {
  if (/^This alert exists only on Kubernetes\. /m.test(text)) {
    expect(textOf(PLAIN_ALERTS)).not.toContain(alert);
    return;
  }
  const unmarked = text
    .replaceAll(/\]\(.*?\)/g, "]")
    .replace(/^\*\*On Kubernetes[,:]\*\*[^]*/m, "")
    .split(/\n\n|\n(?=- |\d\. |\| )/)
    .filter((part) => /\b(kubectl|helm|pods?|nodes?|operator|spec|chart|Secret)\b/.test(part))
    .filter((part) => !part.includes("Kubernetes"));
  expect(unmarked).toEqual([]);
});
