import { expect, test } from "@jest/globals";
import { filesOf, textOf } from "./documents.ts";

// A text that names a default goes out of date silently when the schema changes.

const UNITS: Readonly<Record<string, number>> = {
  ms: 0.001,
  s: 1,
  second: 1,
  m: 60,
  minute: 60,
  h: 3600,
  hour: 3600,
  d: 86_400,
  day: 86_400,
  MiB: 2 ** 20,
  GiB: 2 ** 30,
};
const VALUE = String.raw`\`?(?<number>\d[\d.]*|one) ?(?<unit>${Object.keys(UNITS).join("|")})s?\b\`?`;
const SETTING = String.raw`\`?(?:spec\.)?(?<setting>[a-z]\w*(?:\.\w+)+|\b[a-z]+[A-Z]\w*)\`?`;

/** The ways in which our texts give a setting together with its default. */
const PATTERNS = [
  String.raw`${SETTING} \((?:by default |default:? )?${VALUE}(?: by default)?\)`,
  String.raw`${SETTING}(?:,| is) ${VALUE} by default`,
  String.raw`${SETTING}, by default ${VALUE}`,
  String.raw`${VALUE} \(${SETTING}\)`,
  String.raw`${VALUE}, unless you set ${SETTING}`,
  String.raw`default (?<setting>lease) of ${VALUE}`,
].map((pattern) => new RegExp(pattern, "g"));

function amountOf({ number, unit = "" }: Record<string, string | undefined>): number {
  return (number === "one" ? 1 : Number(number)) * (UNITS[unit] ?? Number.NaN);
}

/** From the two references, which `make docs` generates from the schemas. */
const defaults = [
  ...textOf("docs/reference/config.md").matchAll(/^\| `([\w.]+)` \|.* \| `(.*)` \|$/gm),
  ...textOf("docs/reference/api.md").matchAll(/^\| `spec\.([\w.]+)` \| \w+ \| `"(.*?)"` \|/gm),
].flatMap(([, setting = "", text = ""]) => {
  const value = new RegExp(`^${VALUE}$`).exec(text)?.groups;
  return value === undefined ? [] : [{ setting, text, amount: amountOf(value) }];
});

/** Each default that the text names, with what the schemas have instead. */
function mentionsIn(text: string): { readonly said: string; readonly instead: string[] }[] {
  const flat = text.replaceAll(/\s+(# )?/g, " ");
  return PATTERNS.flatMap((pattern) => [...flat.matchAll(pattern)]).flatMap((match) => {
    const { setting: word = "", ...value } = match.groups ?? {};
    const name = word === "lease" ? "leaseDuration" : word;
    const known = defaults.filter(({ setting }) => `.${setting}`.endsWith(`.${name}`));
    const other = known.filter(({ amount }) => amount !== amountOf(value));
    return known.length === 0 ? [] : [{ said: match[0], instead: other.map((each) => each.text) }];
  });
}

test("every default that a text names is the schema's", () => {
  const mentions = [
    "**/*.md",
    "{examples,charts,release}/**/*.{yaml,txt,service}",
    "{crds/src,sidecar/src/base/error-codes,sidecar/src/runtime/config,sidecar/src/tools}/**/*.ts",
  ]
    .flatMap(filesOf)
    .filter((path) => !path.endsWith(".test.ts"))
    .flatMap((path) => mentionsIn(textOf(path)).map((each) => ({ path, ...each })));
  expect(mentions.length).toBeGreaterThan(10);
  expect(mentions.filter(({ instead }) => instead.length > 0)).toEqual([]);
});

test.each([
  "`failover.detection` (2 s)",
  "`spec.failover.detection`, 2 s by\ndefault",
  "`drill.timeout`, by default one minute",
  "the last 5 s (`wal.maxDelay`)",
  "wal.maxRetained (8 MiB by default)",
  "3 s, unless you set `restartGrace`",
  "the default lease of 10 s",
])("a wrong default is detected: %j", (text) =>
  expect(mentionsIn(text)[0]?.instead.length).toBeGreaterThan(0),
);

test("a setting has the same default with and without Kubernetes", () => {
  const differing = defaults.filter(({ setting, amount }) =>
    defaults.some((other) => other.setting === setting && other.amount !== amount),
  );
  expect(differing).toEqual([]);
});
