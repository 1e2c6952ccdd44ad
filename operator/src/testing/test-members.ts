import type { Action } from "../controller/action.ts";
import type { Member } from "../members/member.ts";

/** A member of the cluster `m` without any problem. */
export function testMember(
  ordinal: number,
  role: Member["role"],
  changes: Partial<Member> = {},
): Member {
  return {
    name: `m-${ordinal}`,
    ordinal,
    role,
    pod: { apiVersion: "v1", kind: "Pod", metadata: { name: `m-${ordinal}` } },
    report: undefined,
    tlsError: undefined,
    slot: 9,
    hasError: false,
    podFailure: undefined,
    maybePrimary: false,
    maybeStandby: false,
    lagSeconds: 0,
    lagSecondsMin: undefined,
    revision: "new",
    deleting: false,
    serving: role === "Primary" || changes.maybePrimary === true,
    nodeDrained: undefined,
    nodeNotReady: false,
    ...changes,
  };
}

const notElectable = {
  role: "Standby",
  reason: "restored",
  epoch: 1,
  since: "2026-01-01T00:00:00Z",
  canTakeOver: false,
} as const;

const ROLES: Readonly<Record<string, Member["role"]>> = {
  P: "Primary",
  S: "Standby",
  Y: "Syncing",
  H: "Halted",
  U: "Unknown",
  M: "Promoting",
  F: "Fencing",
};

/**
 * Members as a text such as `P0 S1~5 S2'`: the role and the ordinal, then `~5` seconds behind (`?`
 * unknown), `'` previous pod template, `^` reports an error, `-` being deleted, `!` node cordoned,
 * `%` node not Ready, `*` may still be primary, `=` may still be a standby, `/` can't take over
 * yet.
 */
export function testMembers(text: string): Member[] {
  return text
    .split(" ")
    .filter((word) => word !== "")
    .map((word) => {
      const [, role = "", ordinal = "", marks = ""] = /^([A-Z])(\d+)(.*)$/.exec(word) ?? [];
      return testMember(Number(ordinal), ROLES[role] ?? "Unknown", {
        ...(marks.includes("/") ? { report: notElectable } : {}),
        maybePrimary: marks.includes("*"),
        maybeStandby: marks.includes("="),
        hasError: marks.includes("^"),
        lagSeconds: marks.includes("?") ? undefined : Number(/~(\d+)/.exec(marks)?.[1] ?? 0),
        revision: marks.includes("'") ? "old" : "new",
        deleting: marks.includes("-"),
        nodeDrained: marks.includes("!") ? "is cordoned" : undefined,
        nodeNotReady: marks.includes("%"),
        nodeLongNotReady: marks.includes("%"),
      });
    });
}

/** `Switchover m-1`, `DeletePod m-2`, `SetReplicas 3`, `Wait` or `Nothing`. */
export function actionText(action: Action): string {
  if (action.type === "Switchover") return `Switchover ${action.target}`;
  if (action.type === "DeletePod") return `DeletePod ${action.pod}`;
  return action.type === "SetReplicas" ? `SetReplicas ${action.replicas}` : action.type;
}
