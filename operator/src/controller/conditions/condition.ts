/**
 * One failure often affects several conditions. So that the user reads about it once, one condition
 * is its "owner", and reports the cause and the remedy. The other conditions get the reason
 * `Consequence` and point to the owner. `failure-owners.test.ts` lists the owner of each failure.
 */
import type { Condition, ConditionType, ReasonOf } from "../../../../crds/src/index.ts";

type Fields = Pick<Condition, "status" | "reason" | "message">;

/** The current value of a condition. */
export interface ConditionValue<T extends ConditionType> {
  readonly status: "True" | "False" | "Unknown";
  readonly reason: ReasonOf<T>;
  readonly message: string;
  /** With the reason `Consequence`: the condition that reports the failure. */
  readonly owner?: ConditionType;
  /** The ordinals of the members whose failure the message reports. */
  readonly explains?: readonly number[];
}

/**
 * Builds the value of a condition that is affected by a failure which another condition reports. It
 * has the given status and the reason `Consequence`. Its message states `fact`, and refers the user
 * to the condition `owner`.
 */
export function consequence(
  status: "True" | "False" | "Unknown",
  fact: string,
  owner: ConditionType,
): Pick<ConditionValue<ConditionType>, "status" | "message" | "owner"> & {
  readonly reason: "Consequence";
} {
  const message = `${fact.replace(/\.$/, "")}. See the condition ${owner}.`;
  return { status, reason: "Consequence", message, owner };
}

/** Reduces a condition's value to the fields that are stored in the cluster's status. */
export function fieldsOf({ status, reason, message }: Fields): Fields {
  return { status, reason, message };
}
