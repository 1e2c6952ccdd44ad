import { MetaMasterError } from "../../base/errors.ts";
import { formatAddress } from "../../runtime/config/address.ts";
import { DEFAULT_CONFIG_FILE } from "../../runtime/config/load-config.ts";
import type { Port } from "../trial/listeners.ts";
import { callsBarrier, isOfThisMachine, risksOf } from "../trial/recommendation.ts";
import type { Durability, ProxiedPort, Recommendation } from "../trial/recommendation.ts";
import type { Observation } from "../trial/watch.ts";

const LINES_MAX = 20;

/** What no observation can show. */
const ASSUMPTIONS: Readonly<Record<Durability, string>> = {
  Async: "The master answers only after its barrier has returned.",
  OnSync: "The master answers only after its sync has returned.",
  OnReply: "The master answers only after it has written to a file.",
};

/** The words after `--`. `usage`: what comes before them. */
export function masterCommand(words: readonly string[], usage: string): [string, ...string[]] {
  const [program, ...args] = words;
  if (program !== undefined) return [program, ...args];
  throw new MetaMasterError("UsageInvalid", "The master's command is missing.", {
    hint: `Add it after two dashes: ${usage} -- ./my-master --db ./data/meta`,
  });
}

/** Each label with its lines next to it. A label without lines is left out. */
export function labelled(
  sections: readonly (readonly [label: string, lines: readonly string[]])[],
): string {
  return sections
    .flatMap(([label, lines]) => {
      const more = lines.length - LINES_MAX;
      const shown = more > 1 ? [...lines.slice(0, LINES_MAX), `and ${more} more`] : lines;
      return shown.map((line, index) => `${(index === 0 ? label : "").padEnd(13)} ${line}`);
    })
    .map((line) => line.replaceAll(/\p{C}/gu, "?"))
    .join("\n");
}

/** What `metamaster init` has seen, and what follows from it. */
export function observationText(seen: Observation, recommendation?: Recommendation): string {
  const portText = (port: Port): string =>
    [
      formatAddress(port),
      port.hasClients ? "used by clients" : "no client",
      ...(seen.randomPorts.includes(port.port) ? ["may change at each start"] : []),
      ...(isOfThisMachine(port) ? ["an address that other members don't have"] : []),
    ].join(", ");
  const changed = seen.files.map(
    ({ path, changes }) => `${path}: ${changes} ${changes === 1 ? "time" : "times"}`,
  );
  const wantedSyncs =
    recommendation && recommendation.durability !== "OnSync" && !callsBarrier(seen);
  const verdict = recommendation && `${recommendation.durability}. ${recommendation.reason}`;
  return labelled([
    ["databases", seen.databases.length === 0 ? ["none"] : seen.databases],
    ["other files", seen.otherFiles],
    ["excluded", seen.exclusions.map(({ glob, reason }) => `${glob}: ${reason}, not state`)],
    ["skipped", seen.skipped.map((path) => `${path}: a link or an unusual name, not replicated`)],
    ["outside", seen.writtenOutside.map((path) => `${path}: written, but not replicated`)],
    ["changed", seen.files.length === 0 ? ["no file"] : changed],
    ["with OnSync", wantedSyncs ? risksOf("OnSync", seen) : []],
    ["barriers", seen.barriers === 0 ? [] : [`${seen.barriers} calls`]],
    ["ports", [...seen.ports.map(portText), ...seen.unixClients]],
    ["health", seen.health ? Object.values(seen.health) : ["found no check; set `health`"]],
    ["durability", verdict === undefined ? [] : [verdict]],
    ["NOT PROTECTED", recommendation?.risks ?? []],
    ["assumes", recommendation?.risks.length === 0 ? [ASSUMPTIONS[recommendation.durability]] : []],
  ]);
}

export interface NextSteps {
  readonly file: string;
  readonly command: readonly string[];
  readonly bucket: string;
  readonly proxies: readonly ProxiedPort[];
}

export function nextStepsText({ file, command, bucket, proxies }: NextSteps): string {
  const config = file === DEFAULT_CONFIG_FILE ? [] : ["--config", file];
  const words = ["metamaster", "run", ...config, "--", ...command].map((word) =>
    /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`,
  );
  return [
    `Wrote ${file} and founded the cluster in ${bucket}. Start it on this machine, which uploads the data. No barrier returns before that has ended. Then copy the file to the other machines, and run the same there:`,
    `\n  ${words.join(" ")}`,
    ...proxies.map(
      ({ listen, master }) =>
        `\nCLIENTS MUST CONNECT TO ${listen}. Writes sent to ${master} are not protected.`,
    ),
  ].join("\n");
}
