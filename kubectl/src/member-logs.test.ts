import { expect, test } from "@jest/globals";
import type { V1ContainerStatus, V1Pod } from "@kubernetes/client-node";
import { lineText } from "./commands/logs-command.ts";
import { MemberLogs } from "./member-logs.ts";
import { plain } from "./paint.ts";

/** Answers like the API server, whose `sinceTime` has whole seconds. */
class Logs {
  readonly lines = new Map<string, string[]>();

  async text(path: string): Promise<string> {
    const { pathname, searchParams } = new URL(path, "http://x");
    const previous = searchParams.has("previous") ? ":previous" : "";
    const lines = this.lines.get(
      `${pathname.split("/")[6]}/${searchParams.get("container")}${previous}`,
    );
    if (lines === undefined) throw new Error("log not found");
    const since = (searchParams.get("sinceTime") ?? "").slice(0, 19);
    return lines
      .filter((line) => line >= since)
      .map((line) => `${line}\n`)
      .join("")
      .slice(0, Number(searchParams.get("limitBytes") ?? Infinity));
  }
}

function pod(name: string, containers: readonly Partial<V1ContainerStatus>[]): V1Pod {
  const containerStatuses = containers.map((each) => ({
    name: "master",
    containerID: `${name}-1`,
    state: { running: {} },
    ...each,
  }));
  return {
    metadata: { name, namespace: "x" },
    status: { containerStatuses: containerStatuses as V1ContainerStatus[] },
  };
}

const at = (time: string, text: string): string => `2026-05-04T12:00:${time}Z ${text}`;
const sinceMs = Date.parse("2026-05-04T11:00:00Z");

test("lines of all containers are sorted by time, each once", async () => {
  const logs = new Logs();
  const reader = new MemberLogs(logs, sinceMs);
  const pods = [pod("m-0", [{}]), pod("m-1", [{}])];
  logs.lines.set("m-0/master", [at("01.1", "a"), at("03", "c")]);
  logs.lines.set("m-1/master", [at("01.12", "b")]);
  const read = async (): Promise<string[]> => (await reader.read(pods)).map(({ text }) => text);
  expect(await read()).toEqual(["a", "b", "c"]);
  logs.lines.get("m-0/master")?.push(at("03.5", "d"));
  expect(await read()).toEqual(["d"]);
  expect(await read()).toEqual([]);
});

test("the log of a container's previous run comes first, and a waiting container has none", async () => {
  const logs = new Logs();
  logs.lines.set("m-0/master", [at("09", "new")]);
  logs.lines.set("m-0/master:previous", [at("05", "crash")]);
  const lastState = { terminated: { containerID: "m-0-0", exitCode: 1 } };
  const waiting = { name: "other", state: { waiting: {} } };
  const lines = await new MemberLogs(logs, sinceMs).read([pod("m-0", [{ lastState }, waiting])]);
  expect(lines.map(({ text }) => text)).toEqual(["crash", "new"]);
});

test.each([1, 4, 9])("a log of %d MiB is read up to its newest line", async (mebibytes) => {
  const logs = new Logs();
  const older = Array.from({ length: mebibytes }, (_, i) => at(`0${i}`, "x".repeat(1 << 20)));
  logs.lines.set("m-0/master", [...older, at("10", "newest")]);
  const lines = await new MemberLogs(logs, sinceMs).read([pod("m-0", [{}])]);
  expect(lines.length).toBe(mebibytes + 1);
  expect(lines.at(-1)?.text).toBe("newest");
});

test.each([
  ["has restarted", { containerID: "m-0-2" }, ["crash", "new"]],
  ["waits to restart", { state: { waiting: {} } }, ["crash"]],
])("the final lines of a container that %s are read once", async (_, status, expected) => {
  const logs = new Logs();
  const reader = new MemberLogs(logs, sinceMs);
  logs.lines.set("m-0/master", [at("01", "old")]);
  await reader.read([pod("m-0", [{}])]);

  logs.lines.set("m-0/master:previous", [at("01", "old"), at("02", "crash")]);
  logs.lines.set("m-0/master", [at("03", "new")]);
  const lastState = { terminated: { containerID: "m-0-1", exitCode: 1 } };
  const pods = [pod("m-0", [{ ...status, lastState }])];
  expect((await reader.read(pods)).map(({ text }) => text)).toEqual(expected);

  logs.lines.set("m-0/master:previous", [at("04", "of a later run")]);
  expect(await reader.read(pods)).toEqual([]);
});

test("a log that can't be read is mentioned once", async () => {
  const reader = new MemberLogs(new Logs(), sinceMs);
  const read = async (): Promise<string[]> =>
    (await reader.read([pod("m-0", [{}])])).map(({ text }) => text);
  expect(await read()).toEqual(["(no log: log not found)"]);
  expect(await read()).toEqual([]);
});

test("people read the message of a JSON line", () => {
  const line = { time: "2026-05-04T12:00:01.5Z", pod: "m-0", container: "metamaster" };
  const text = '{"level":"warn","time":"x","msg":"The bucket is slow"}';
  expect(lineText({ ...line, text }, plain)).toBe(
    "12:00:01.500 m-0/metamaster WARN The bucket is slow",
  );
  expect(lineText({ ...line, text: "plain" }, plain)).toBe("12:00:01.500 m-0/metamaster plain");
});

test("a master's JSON line without a level is shown as its message", () => {
  const line = { time: "2026-05-04T12:00:00Z", pod: "m-0", container: "master" };
  expect(lineText({ ...line, text: '{"msg":"started"}' }, plain)).toMatch(/m-0\/master started$/);
});
