/** Sets up and checks a takeover by a master that starts differently from the one before it. */
import { readdirSync } from "node:fs";
import { expect } from "@jest/globals";
import { listKeys, put } from "../../cli/key-value.ts";
import type { TestCluster } from "../../cli/test-cluster.ts";
import { ScriptedMember, type ScriptedOptions } from "./scripted-member.ts";

/** Like many masters, it marks its folder, and writes before it opens its port. */
export const startIn = (folder: string): string => `file:${folder}/marker open:${folder}/db write`;

/** Starts a primary that has one row, and a standby. */
export async function startPair(
  cluster: TestCluster,
  options: ScriptedOptions,
  firstSteps: string,
  nextSteps: string,
): Promise<{ readonly first: ScriptedMember; readonly next: ScriptedMember }> {
  const first = await ScriptedMember.create(cluster, "meta-0", options);
  const next = await ScriptedMember.create(cluster, "meta-1", options);
  first.start(...first.command(firstSteps));
  await first.untilServing();
  await put(first.clientUrl, "row", "1");
  next.start(...next.command(nextSteps));
  await next.untilCandidate();
  return { first, next };
}

/** Checks that `event` ends with a stopped master on this member, and with no acknowledged write. */
export async function expectRefusal(
  member: ScriptedMember,
  paths: RegExp,
  event: () => unknown,
): Promise<void> {
  const acknowledged = await member.writeDuring(async () => {
    await event();
    await member.untilProblem("Takeover", "DatabaseIgnored", paths);
  });
  expect(acknowledged).toEqual([]);
  expect(await member.status()).toMatchObject({ masterRunning: false, canTakeOver: false });
}

/** Checks that this member serves exactly the row of `startPair`. */
export async function expectRowsOn(member: ScriptedMember): Promise<void> {
  await member.untilServing();
  expect(await listKeys(member.clientUrl)).toEqual(["row"]);
}

export const namesIn = (directory: string): string[] =>
  readdirSync(directory).filter((name) => name !== ".metamaster");
