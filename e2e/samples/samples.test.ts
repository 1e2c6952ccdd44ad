import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, jest, test } from "@jest/globals";
import { sha256Hex } from "../../sidecar/src/base/sha256.ts";
import { variants } from "../tools/all-tests.ts";
import { linesAfter, outputOf } from "../changes/change-lines.ts";
import { put } from "../cli/key-value.ts";
import type { MemberProcess } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { releases, sampleOf, unpack, type Content } from "./sample-set.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

async function expectServed(member: MemberProcess, { rows, files }: Content): Promise<void> {
  const answer = await (await fetch(`${await member.masterUrl()}/list`)).text();
  expect(Object.fromEntries((JSON.parse(answer) as { rows: string[][] }).rows)).toEqual(rows);
  for (const [name, sha256] of Object.entries(files)) {
    expect([name, sha256Hex(readFileSync(join(member.data, name)))]).toEqual([name, sha256]);
  }
}

/** Backups after version 0.4 say where their cluster was, and the test has moved it. */
async function continueFromNewest(member: MemberProcess): Promise<string[]> {
  const { backups } = JSON.parse(await outputOf(member, "backup", "list", "-o", "json")) as {
    backups: { id: string }[];
  };
  return ["--continue-from", backups.at(-1)!.id];
}

describe.each(releases())("what %s wrote", (release) => {
  const sample = sampleOf(release);

  /** A member with the sample's own configuration, whose paths lead to the test's folder. */
  function open(set: "plain" | "encrypted" | "crashed", name: string): MemberProcess {
    const member = cluster.member(name, { durability: "Async" });
    unpack(release, set, cluster.root);
    const written = join(sample.root, set === "crashed" ? "plain" : set);
    writeFileSync(
      member.config,
      readFileSync(member.config, "utf8").replaceAll(written, cluster.root),
    );
    member.environment = {
      // The changelog's upgrade step for a file without `durability`.
      METAMASTER_DURABILITY: "Async",
      METAMASTER_RESTORE_IN_PLACE: "Allow",
      METAMASTER_FAILOVER_LEASE_DURATION: "4s",
      ...(set === "encrypted" && {
        METAMASTER_BUCKET_ORIGINAL_URL: `file://${written}/bucket`,
        METAMASTER_BACKUP_BUCKET_ORIGINAL_URL: `file://${written}/backups`,
      }),
    };
    return member;
  }

  describe.each(["plain", "encrypted"] as const)("%s", (set) => {
    const { end, backup, cursor, afterCursor } = sample[set];

    test("a new member serves the bucket's rows, and cursor and backups continue", async () => {
      const member = open(set, "beta");
      await outputOf(member, "verify", "--deep");
      member.startKeyValueMaster();
      await expectServed(member, end);
      await put(await member.masterUrl(), "today", "1");
      const puts = (await linesAfter(member, cursor)).filter(({ op }) => op === "put");
      expect(puts.map(({ key = "" }) => atob(key))).toEqual([...afterCursor, "today"]);
      const options = /^0\.[1-4]\./.test(release) ? [] : await continueFromNewest(member);
      await outputOf(member, "backup", "create", ...options);
      await outputOf(member, "backup", "verify");
    });

    test("a new cluster starts from the named backup", async () => {
      const member = open(set, "beta");
      mkdirSync(join(cluster.root, "new"));
      const url = `file://${cluster.root}/new`;
      Object.assign(member.environment, {
        METAMASTER_BUCKET_URL: url,
        METAMASTER_BUCKET_ORIGINAL_URL: undefined,
      });
      await outputOf(member, "bootstrap", "--backup", "kept");
      member.startKeyValueMaster();
      await expectServed(member, backup);
    });
  });

  test.each(variants([["primary", "alpha"]], [["successor", "beta"]]))(
    "the %s's directory gives back the row that only the tails have",
    async (_, name) => {
      const member = open("crashed", name);
      member.startKeyValueMaster();
      await expectServed(member, sample.crashed);
      expect(member.output).not.toMatch(/is damaged/);
    },
  );
});
