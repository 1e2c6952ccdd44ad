/** The output of `metamaster init` and `metamaster drill`, which both run the master as a trial. */
import * as shlex from "shlex";
import { MetaMasterError } from "../../base/errors.ts";
import { ownNameIn } from "../trial/own-names.ts";
import { formatAddress, isLoopback, parseListenAddress } from "../../runtime/config/address.ts";
import type { Config } from "../../runtime/config/config-schema.ts";
import { DEFAULT_CONFIG_FILE } from "../../runtime/config/load-config.ts";
import { hiddenProcessWarnings, noWalWarning } from "../../runtime/durability/protection.ts";
import type { Port } from "../trial/listeners.ts";
import { changedWithoutWal, isMachineSpecific } from "../trial/recommendation.ts";
import type { Durability, ProxiedPort, Recommendation } from "../trial/recommendation.ts";
import type { Proposal } from "../trial/proposal.ts";
import type { Observation } from "../trial/watch.ts";
import { exitCodes } from "./exit-codes.ts";

const LINES_MAX = 20;
/** How many items `oneLine` shows of a list that is only for information. */
const ITEMS_MAX = 4;

/** What each `durability` requires of the master, and `init` can't observe. */
const ASSUMPTIONS: Readonly<Record<Durability, string>> = {
  Async: "the master answers only after its barrier has returned",
  OnSync: "the master answers only after its sync has returned",
  OnReply: "the master answers only after it has written to a file",
};

/**
 * Returns the master's command line, given as the `words` after `--`. If it is empty, throws
 * `UsageInvalid` with an example that begins with `usage`.
 */
export function masterCommand(words: readonly string[], usage: string): [string, ...string[]] {
  const [program, ...args] = words;
  if (program !== undefined) return [program, ...args];
  throw new MetaMasterError("UsageInvalid", "The master's command is missing.", {
    hint: `Add it after two dashes: ${usage} -- ./my-master --db ./data/meta`,
  });
}

/**
 * Formats sections in two columns, with each label to the left of its lines. It leaves out a
 * section without lines, shortens a long one, and replaces unprintable characters with `?`.
 */
export function labelled(
  sections: readonly (readonly [label: string, lines: readonly string[]])[],
): string {
  return sections
    .flatMap(([label, lines]) => {
      const more = lines.length - LINES_MAX;
      const shown = more > 1 ? [...lines.slice(0, LINES_MAX), `and ${more} more`] : lines;
      return shown.map((line, index) => {
        const heading = index === 0 ? label : "";
        return `${heading.padEnd(13)} ${line}`;
      });
    })
    .map((line) => line.replaceAll(/\p{C}/gu, "?"))
    .join("\n");
}

/** Joins the first few items into one line, with a count of the rest. No items give no line. */
function oneLine(items: readonly string[]): string[] {
  const more = items.length > ITEMS_MAX ? ` and ${items.length - ITEMS_MAX} more` : "";
  return items.length === 0 ? [] : [items.slice(0, ITEMS_MAX).join(", ") + more];
}

/** Formats what `metamaster init` has observed of the master, and the recommended `durability`. */
export function observationText(seen: Observation, recommendation?: Recommendation): string {
  const unusedText =
    recommendation?.durability === "OnReply" ? "no client, so no proxy" : "no client";
  const portText = (port: Port): string =>
    [
      formatAddress(port),
      port.hasClients ? "used by clients" : unusedText,
      ...(seen.randomPorts.includes(port.port) ? ["may change at each start"] : []),
      ...(isMachineSpecific(port) ? ["an address that other members don't have"] : []),
    ].join(", ");
  const changed = seen.files.map(({ path, changes }) =>
    changes === 1 ? `${path}: 1 time` : `${path}: ${changes} times`,
  );
  const verdict = recommendation && `${recommendation.durability}. ${recommendation.reason}`;

  return labelled([
    ["databases", seen.databases.length === 0 ? ["none"] : oneLine(seen.databases)],
    ["other files", oneLine(seen.otherFiles)],
    ["excluded", oneLine(seen.exclusions.map(({ glob, reason }) => `${glob} (${reason})`))],
    [
      "skipped",
      seen.skipped.map(
        (path) =>
          `${path}: not replicated, because it is a link, has an unusual name or is unreadable`,
      ),
    ],
    ["outside", seen.writtenOutside.map((path) => `${path}: written, but not replicated`)],
    ["hidden", hiddenProcessWarnings(seen.inspection.hidden)],
    ["changed", seen.files.length === 0 ? ["no file"] : oneLine(changed)],
    ["barriers", seen.barriers === 0 ? [] : [`${seen.barriers} calls`]],
    ["ports", [...seen.ports.map(portText), ...seen.unixClients]],
    ["health", seen.health ? Object.values(seen.health) : ["found no check; set `health`"]],
    ["durability", verdict === undefined ? [] : [verdict]],
  ]);
}

/**
 * Returns a warning if a database's path contains this machine's name or address, else undefined.
 */
export function ownNameWarning(
  databases: readonly string[],
  ownNames: readonly string[],
): string | undefined {
  for (const path of databases) {
    const name = ownNameIn(path, ownNames);
    if (name === undefined) continue;
    return `The path of the database ${path} contains "${name}", which identifies this machine. If the master chooses another path on another machine, it won't find its data there, and no standby can take over. Configure the fixed path ${path} on every member.`;
  }
  return undefined;
}

/**
 * Returns the verdict of `metamaster init` as text and as exit code: whether an acknowledged write
 * will survive the loss of a machine. Risks count even if the user chose `Async`, because that is
 * also the choice for a master that is meant to call the barrier itself.
 */
export function verdictOf(
  proposal: Proposal,
  ownNames: readonly string[],
): { text: string; code: number } {
  const { recommendation, observation } = proposal;
  const { durability, risks } = recommendation;
  const files = changedWithoutWal(observation);
  const doubts = [
    risks.length === 0 && files.length > 0 ? noWalWarning(files) : undefined,
    ownNameWarning(observation.databases, ownNames),
  ].filter((doubt) => doubt !== undefined);
  if (risks.length > 0 || doubts.length > 0) {
    const text = labelled([
      ["NOT PROTECTED", risks],
      ["UNPROVEN", doubts],
    ]);
    return { text, code: exitCodes.unprotected.code };
  }

  const outside =
    observation.writtenOutside.length > 0
      ? ', and needs none of the files listed as "outside"'
      : "";
  const text = `Writes will be protected, if ${ASSUMPTIONS[durability]}${outside}.`;
  return { text, code: exitCodes.ok.code };
}

/**
 * Says what the chosen settings cost, and which setting changes that. The texts summarize
 * docs/guides/durability.md.
 */
export function costText(
  durability: Durability,
  { waitFor }: Config["barrier"],
  hasSuccessor: boolean,
): string {
  const guide = "docs/guides/durability.md compares the choices.";
  const standby = [
    ...(waitFor === "Standby" ? [] : ["`barrier.waitFor: Standby`"]),
    ...(hasSuccessor ? [] : ["a `peer.address` on each member"]),
  ].join(" and ");
  if (durability === "Async") {
    const lost = "If the primary's machine is lost, so are the unprotected writes of";
    return standby === ""
      ? `${lost} about the last 20 ms. ${guide}`
      : `${lost} the last \`wal.maxDelay\`. That shrinks to about 20 ms with ${standby}. ${guide}`;
  }

  const waiting =
    durability === "OnSync" ? "Each sync" : "After a write, every reply, even to a read,";
  const wait =
    standby === ""
      ? "waits a few milliseconds for a standby's disk."
      : `waits for an upload, so one client makes about 35 writes per second with S3. It waits only a few milliseconds with ${standby}.`;
  const fastest = "With `durability: Async`, nothing waits, but the newest writes can be lost.";
  return `${waiting} ${wait} ${fastest} ${guide}`;
}

/**
 * The configuration file that `init` wrote, the master's command line, and the proposed proxies.
 */
export interface NextSteps {
  readonly file: string;
  readonly command: readonly string[];
  readonly proxies: readonly ProxiedPort[];
  /** What the first upload of the data means for the clients. */
  readonly firstUpload: string;
}

/**
 * Returns the closing text of `metamaster init`: where clients must connect, and the `metamaster
 * run` command to run on each machine.
 */
export function nextStepsText({ file, command, proxies, firstUpload }: NextSteps): string {
  const config = file === DEFAULT_CONFIG_FILE ? [] : ["--config", file];
  const commandLine = shlex.join(["metamaster", "run", ...config, "--", ...command]);
  return [
    ...proxies.map(({ listen, master }) => {
      const { host = "", port } = parseListenAddress(listen) ?? {};
      const remote = isLoopback(host)
        ? ` To admit other machines, change it to "*:${port}" in ${file}.`
        : "";
      return `CLIENTS MUST CONNECT TO ${listen} instead of ${master}.${remote}`;
    }),
    `Nothing is replicated yet. Run this here first. ${firstUpload}`,
    `Then copy ${file} to the other machines, and run the same there:`,
    `\n  ${commandLine}`,
  ].join("\n");
}
