import { ONLY_COPY } from "../../base/only-copy.ts";
import { haltReasons, type Halt } from "../rules/halt-reasons.ts";

/**
 * Returns the halt with a description of the data on this disk appended to its message, if
 * following its advice could lose that data. Otherwise returns the halt unchanged.
 */
export async function withDataAtRisk(
  halt: Halt,
  describeData: (() => Promise<string>) | undefined,
): Promise<Halt> {
  const isAtRisk = `${halt.hint} ${haltReasons[halt.reason].remedy}`.includes(ONLY_COPY);
  if (!isAtRisk || describeData === undefined) return halt;
  return { ...halt, message: `${halt.message} ${await describeData()}` };
}
