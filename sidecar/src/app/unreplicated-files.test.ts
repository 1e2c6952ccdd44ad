import { expect, test } from "@jest/globals";
import { silent } from "../base/testing/silent-logger.ts";
import { ManualClock } from "../base/testing/test-clock.ts";
import { RoleBoard } from "../member/role-board.ts";
import { warnOfUnreplicatedFiles } from "./unreplicated-files.ts";

const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test("a primary names the files in a database's directory that no standby gets", async () => {
  const clock = new ManualClock();
  const roles = new RoleBoard(clock);
  const warnings: string[] = [];
  const logger = { ...silent, warn: (_: object, text: string) => void warnings.push(text) };
  const files = ["000004.log", "LOG.old.17", "LOCK", "VERSION", "settings.json"];
  const entries = [
    ...files.map((name) => ({ name, kind: "file" as const })),
    { name: "archive", kind: "directory" as const },
  ];
  const layout = {
    dataDirectory: "/data",
    databases: [{ name: "meta", path: "/data/meta" }],
    extraFiles: ["*/VERSION"],
  };
  const stop = new AbortController();
  const deps = { fs: { list: async () => entries }, clock, logger, roles };
  const running = warnOfUnreplicatedFiles(layout, deps, stop.signal);
  const warningsAs = async (role: "Standby" | "Primary"): Promise<string[]> => {
    roles.enter(role, "a test");
    for (let minute = 0; minute < 5; minute++) {
      await nextTurn();
      clock.advance(60_000);
    }
    return warnings;
  };
  expect(await warningsAs("Standby")).toEqual([]);
  expect(await warningsAs("Primary")).toEqual([
    expect.stringContaining("not replicated: meta/settings.json. If"),
  ]);
  stop.abort();
  await running;
});
