import { describe, expect, test } from "@jest/globals";
import { explainConfig } from "./explain.ts";
import {
  checkMemberConfig,
  ConfigInvalid,
  parseConfig,
  loadConfig,
  type LoadedConfig,
} from "./load-config.ts";
import { problemText } from "./config-issues.ts";

const good = `cluster: demo
member: alpha
dataDirectory: data
bucket:
  url: s3://bucket/demo
databases:
  - journal
  - meta
`;

function parse(
  text: string,
  more: { assignments?: string[]; environment?: Record<string, string> } = {},
): LoadedConfig {
  return parseConfig(text, {
    file: "/etc/mm/metamaster.yaml",
    assignments: [],
    environment: {},
    ...more,
  });
}

function problemsOf(text: string, more?: Parameters<typeof parse>[1]): string[] {
  try {
    parse(text, more);
  } catch (error) {
    if (error instanceof ConfigInvalid) {
      return error.problems.map((problem) => problemText(problem, "f"));
    }
    throw error;
  }
  return [];
}

test("the shortest configuration gets every default, and absolute paths", () => {
  const { config } = parse(good);
  expect(config).toMatchObject({
    member: "alpha",
    dataDirectory: "/etc/mm/data",
    exclude: [],
    wal: { maxDelay: 500, maxRetained: 8 * 1024 ** 3 },
    failover: { leaseDuration: 15_000 },
    durability: "OnReply",
    barrier: { waitFor: "Standby" },
    restoreInPlace: "Forbid",
    retention: { snapshots: 3, window: 86_400_000, gracePeriod: 3_600_000 },
    http: { address: { host: "127.0.0.1", port: 8401 } },
    gate: "HoldProcess",
  });
});

test("choices can be written in lower or upper case", () => {
  expect(parse(`${good}bootstrap: { type: adopt }\n`).config.bootstrap.type).toBe("Adopt");
});

describe("each mistake gets one clear line:", () => {
  test.each<[string, string, string]>([
    [
      "a missing setting",
      good.replace("cluster: demo\n", ""),
      "f: cluster: missing, expected letters, digits, '.', '_' or '-', up to 63 characters",
    ],
    [
      "a missing section",
      good.replace(/bucket:\n.*\n/, ""),
      "f: bucket: missing, expected a section with url, region, endpoint, forcePathStyle ...",
    ],
    [
      "a missing setting in a list",
      `${good}proxy:\n  - listen: "*:80"\n`,
      "f:10: proxy[0].master: missing, expected host:port",
    ],
    [
      "a mistyped setting",
      `${good}wal:\n  maxDelai: 1s\n`,
      "f:10: wal.maxDelai: unknown setting; did you mean wal.maxDelay?",
    ],
    [
      "a setting in the wrong place",
      `${good}maxRetained: 1GiB\n`,
      "f:9: maxRetained: unknown setting; did you mean wal.maxRetained?",
    ],
    [
      "an unknown setting",
      `${good}stop:\n  whenever: 1\n`,
      "f:10: stop.whenever: unknown setting; stop can have grace, shipTimeout",
    ],
    [
      "a number without a unit",
      `${good}wal:\n  maxDelay: 500\n`,
      "f:10: wal.maxDelay: expected a duration, 1ms to 1m, found 500; write it like 500ms, 15s, 5m or 1h",
    ],
    [
      "a duration out of range",
      `${good}failover:\n  leaseDuration: 100ms\n`,
      'f:10: failover.leaseDuration: expected a duration, 1s to 10m, found "100ms"',
    ],
    [
      "a decimal size",
      `${good}wal:\n  maxRetained: 20GB\n`,
      'f:10: wal.maxRetained: expected a size, at least 16MiB, found "20GB"; write it like 64KiB, 8MiB or 2GiB',
    ],
    [
      "a wrong choice",
      `${good}gate: open\n`,
      'f:9: gate: expected HoldStart, HoldProcess or RoleAware, found "open"',
    ],
    [
      "a number instead of text",
      good.replace("member: alpha", "member: 7"),
      "f:2: member: expected letters, digits, '.', '_' or '-', up to 63 characters, found 7; if it is text, put it in quotes",
    ],
    [
      "an empty value",
      good.replace("url: s3://bucket/demo", "url:"),
      "f:5: bucket.url: expected s3://bucket/prefix, gs://bucket/prefix, az://account.blob.core.windows.net/container/prefix or file:///absolute/path, found nothing",
    ],
    [
      "text instead of a section",
      good.replace(/bucket:\n.*\n/, "bucket: s3://bucket\n"),
      'f:4: bucket: expected a section with url, region, endpoint, forcePathStyle ..., found "s3://bucket"',
    ],
    [
      "a number in a list of texts",
      `${good}exclude: [3]\n`,
      'f:9: exclude: expected a list of paths or globs, like ["logs", "**/*.pid"], found 3',
    ],
    [
      "two health checks",
      `${good}health:\n  http: http://localhost/\n  tcp: localhost:1\n`,
      "f:11: health.tcp: can't be combined with health.http; leave one of them out",
    ],
    [
      "a proxy that holds nothing back",
      `${good}proxy:\n  - listen: "*:80"\n    master: localhost:81\ndurability: Async\n`,
      "f:9: proxy: has no effect without `durability: OnReply`; remove it, let the master listen where its clients connect, and set `health`",
    ],
    [
      "a certificate that no address uses",
      `${good}http:\n  tlsDirectory: tls\n`,
      "f:10: http.tlsDirectory: has no effect without http.remoteAddress; set the address, or leave it out",
    ],
    ["a database twice", `${good}  - meta\n`, 'f:9: databases[2]: "meta" is listed twice'],
    ["an excluded database", `${good}exclude: [met*]\n`, 'f:8: databases[1]: "meta" is excluded'],
    [
      "a database outside",
      `${good}  - ../other\n`,
      'f:9: databases[2]: expected a plain path below dataDirectory, like "store/db", found "../other"',
    ],
    [
      "an excluded file outside",
      `${good}exclude: ["../x"]\n`,
      `f:9: exclude[0]: "../x": it is relative to the data directory, and no segment may be empty, '.' or '..'`,
    ],
    [
      "the configuration in the data directory",
      good.replace("dataDirectory: data", "dataDirectory: ."),
      "f:3: dataDirectory: contains /etc/mm/metamaster.yaml, which must not be replicated; move it, or add it to exclude",
    ],
    [
      "a bucket in the data directory",
      good.replace("s3://bucket/demo", "file:///etc/mm/data/bucket"),
      "f:5: bucket.url: /etc/mm/data/bucket overlaps with dataDirectory (/etc/mm/data); use a directory outside of it",
    ],
    [
      "a file URL with two slashes",
      good.replace("s3://bucket/demo", "file://shared"),
      'f:5: bucket.url: "file://shared" can\'t be used: a file URL has three slashes (file:///folder)',
    ],
    [
      "no bucket in the bucket's url",
      good.replace("s3://bucket/demo", "s3:///demo"),
      'f:5: bucket.url: "s3:///demo" can\'t be used: it has no bucket name',
    ],
    [
      "a number instead of a section",
      `${good}wal: 3\n`,
      "f:9: wal: expected a section with maxDelay, maxRetained, found 3",
    ],
    ["a key given twice", `${good}cluster: two\n`, "f:9: not valid YAML: Map keys must be unique"],
    [
      "invalid YAML",
      "a: [1,\n",
      "f:2: not valid YAML: Flow sequence in block collection must be sufficiently indented and end with a ]",
    ],
    ["a list instead of settings", "- a\n", "f:1: expected settings like `cluster: my-cluster`"],
  ])("%s", (_what, text, line) => {
    expect(problemsOf(text)).toContain(line);
  });
});

test("all problems are listed at once, in the order of the file", () => {
  const text =
    good.replace("alpha", '"a b"').replace("s3://", "ftp://") + "wal:\n  maxDelay: soon\ngaet: x\n";
  expect(problemsOf(text).map((line) => /^\S+ \S+/.exec(line)?.[0])).toEqual([
    "f:2: member:",
    "f:5: bucket.url:",
    "f:10: wal.maxDelay:",
    "f:11: gaet:",
  ]);
});

test("credentials in a url are never shown", () => {
  const lines = problemsOf(good.replace("s3://bucket/demo", "ftp://user:hunter2@host/x"));
  expect(lines.join()).toContain("//***@host");
  expect(lines.join()).not.toContain("hunter2");
});

describe("environment variables and flags", () => {
  test("a variable wins over the file, a flag over the variable", () => {
    const environment = {
      METAMASTER_WAL_MAX_DELAY: "100ms",
      METAMASTER_MEMBER: "beta",
      METAMASTER_HEALTH_FAILURE_THRESHOLD: "9",
    };
    const { config } = parse(`${good}wal:\n  maxDelay: 1s\n`, {
      environment,
      assignments: ["wal.maxDelay=7ms", "databases=[x]", "retention.snapshots=5"],
    });
    expect(config).toMatchObject({
      member: "beta",
      wal: { maxDelay: 7 },
      health: { failureThreshold: 9 },
      retention: { snapshots: 5 },
      databases: ["x"],
    });
  });

  test("a mistake in them names the variable or the flag", () => {
    expect(problemsOf(good, { environment: { METAMASTER_EXCLUDE: "[a" } })[0]).toMatch(
      /^METAMASTER_EXCLUDE: exclude: the value is not valid YAML/,
    );
    expect(problemsOf(good, { environment: { METAMASTER_WAL_MAX_DELAY: "1" } })).toEqual([
      'METAMASTER_WAL_MAX_DELAY: wal.maxDelay: expected a duration, 1ms to 1m, found "1"; write it like 500ms, 15s, 5m or 1h',
    ]);
    expect(problemsOf(good, { environment: { METAMASTER_WAL_MAX_DELAI: "1s" } })).toEqual([
      "METAMASTER_WAL_MAX_DELAI: unknown variable; did you mean METAMASTER_WAL_MAX_DELAY?",
    ]);
    expect(
      problemsOf(good, { assignments: ["wal.maxDela=1s", "wal", "retention.snapshots=many"] }),
    ).toEqual([
      "--set wal.maxDela: unknown setting; did you mean wal.maxDelay?",
      "--set wal: expected --set path=value, like --set wal.maxDelay=200ms",
      '--set retention.snapshots: expected an integer, 1 to 1000, found "many"',
    ]);
  });

  test("a suggestion is never an unrelated setting", () => {
    expect(problemsOf(good, { assignments: ["bucket.log=x"] })).toEqual([
      expect.stringMatching(/^--set bucket.log: unknown setting; bucket can have url, /),
    ]);
    expect(problemsOf(`${good}election:\n  leaseDuration: 5s\n`)).toEqual([
      expect.stringContaining("did you mean failover.leaseDuration?"),
    ]);
  });

  test("variables that Kubernetes or `run` set are ignored", () => {
    expect(
      problemsOf(good, {
        environment: {
          METAMASTER_SERVICE_HOST: "10.0.0.1",
          METAMASTER_PORT: "tcp://x",
          METAMASTER_URL: "u",
          METAMASTER_EPOCH: "1",
        },
      }),
    ).toEqual([]);
  });
});

test("explain hides a secret in the items of a list", () => {
  const loaded = parse(good, { assignments: ["health.exec=[check, --password=hunter2]"] });
  expect(explainConfig(loaded)).toContainEqual(
    expect.objectContaining({ path: "health.exec", value: ["check", "--password=***"] }),
  );
});

test("explain shows each value and where it came from", () => {
  const loaded = parse(good, {
    environment: { METAMASTER_MEMBER: "beta" },
    assignments: ["wal.maxDelay=7ms"],
  });
  const explained = explainConfig(loaded);
  expect(explained).toEqual(
    expect.arrayContaining([
      { path: "cluster", value: "demo", source: "/etc/mm/metamaster.yaml:1", advanced: false },
      { path: "member", value: "beta", source: "METAMASTER_MEMBER", advanced: false },
      {
        path: "dataDirectory",
        value: "/etc/mm/data",
        source: "/etc/mm/metamaster.yaml:3",
        advanced: false,
      },
      { path: "wal.maxDelay", value: "7ms", source: "--set wal.maxDelay", advanced: false },
      { path: "failover.leaseDuration", value: "15s", source: "default", advanced: false },
      { path: "bucket.region", value: null, source: "default", advanced: false },
    ]),
  );
});

test("a missing file is named in the error, and how to choose another", async () => {
  await expect(
    loadConfig({ file: "/nowhere/metamaster.yaml", assignments: [], environment: {} }),
  ).rejects.toMatchObject({
    code: "ConfigMissing",
    message: expect.stringContaining("/nowhere/metamaster.yaml"),
    hint: expect.stringContaining("--config"),
  });
});

describe("an election through a Lease", () => {
  const lease = `${good}election:\n  type: lease\n`;

  test("needs whole seconds, and a cluster's name that a Kubernetes object can have", () => {
    expect(problemsOf(lease)).toEqual([]);
    const wrong = `${lease.replace("cluster: demo", "cluster: My_Demo")}failover: { leaseDuration: 2500ms }\n`;
    expect(problemsOf(wrong)).toEqual([
      "f:1: cluster: expected lower-case letters, digits, '-' or '.' with election.type Lease, found \"My_Demo\"",
      "f:11: failover.leaseDuration: expected whole seconds with election.type Lease, found 2500ms",
    ]);
    expect(problemsOf(wrong.replace("type: lease", "type: log"))).toEqual([]);
  });
});

test.each([
  ["failover.detection=299ms", /failover.detection: expected 0s or at least 300ms/],
  ["peer.address=0.0.0.0:8399", /peer.address: other members can't connect to 0.0.0.0/],
  ["peer.address=[::]:8399", /peer.address: other members can't connect to ::/],
  ['peer.address="*:8399"', /peer.address: expected host:port/],
  ["peer.address=a:8401", /peer.address: has the same port as http.address/],
  ["peer.address=a:8400 http.remoteAddress=10.0.0.1:8400", /same port as http.remoteAddress/],
])("%s is refused", (settings, expected) => {
  const problems = problemsOf(good, { assignments: settings.split(" ") });
  expect(problems).toEqual([expect.stringMatching(expected)]);
});

test.each([
  "barrier.waitFor=Standby peer.address=a:1 wal.maxDelay=10s failover.detection=300ms",
  "barrier.waitFor=Standby",
  "barrier.waitFor=Standby peer.address=a:1 wal.maxDelay=1m failover.detection=0s",
  "peer.address=127.0.0.1:0 http.address=127.0.0.1:0",
])("%s is accepted", (settings) => {
  expect(problemsOf(good, { assignments: settings.split(" ") })).toEqual([]);
});

test.each(["", "durability: OnReply\n"])("without a proxy, only a member refuses %j", (setting) => {
  const loaded = parse(`${good}${setting}`);
  const ways =
    /proxy: is required .*\n.*`proxy: \[.*\n.*`durability: Async`\n.*`durability: OnSync`/;
  expect(() => checkMemberConfig(loaded)).toThrow(ways);
  expect(loaded.warnings).toContainEqual(expect.stringMatching(ways));
});

test("a member runs with the setting that each way forward shows", () => {
  const [refusal = ""] = parse(good).warnings;
  const settings = [...refusal.matchAll(/^ +- .*`(.*)`$/gm)].map(([, setting]) => setting);
  expect(settings).toHaveLength(3);
  for (const setting of settings) {
    expect(() => checkMemberConfig(parse(`${good}${setting}`))).not.toThrow();
  }
});

test("a master with forty ports gets a proxy for each, and needs no health check", () => {
  const proxy = Array.from({ length: 40 }, (_, index) => ({
    listen: `*:${9000 + index}`,
    master: `127.0.0.1:${19_000 + index}`,
  }));
  const { config, warnings } = parse(`${good}proxy: ${JSON.stringify(proxy)}`);
  expect([config.proxy.length, warnings]).toEqual([40, []]);
});

test.each([
  ["10.0.0.5", true],
  ["0.0.0.0", true],
  ["[2001:db8::1]", true],
  ["127.0.0.2", false],
  ["[::1]", false],
  ["localhost", false],
])("a member refuses a master at %s: %s", (host, isRefused) => {
  const loaded = parse(`${good}proxy: [{ listen: "*:80", master: "${host}:81" }]`);
  const check = () => checkMemberConfig(loaded);
  if (isRefused) expect(check).toThrow(/proxy\[0\]\.master: clients could bypass/);
  else expect(check).not.toThrow();
});
