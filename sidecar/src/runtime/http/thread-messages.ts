import type { ErrorCode } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { StatusDocument } from "../../../../api/src/status.ts";
import type { Address } from "../config/address.ts";
import type { Health } from "../../member/health.ts";
import type { RoleState } from "../../member/role-board.ts";
import type { ProbeType } from "../pod/master-probes.ts";
import type { TlsIdentity } from "./certificate-files.ts";
import type { ServedMember } from "./served-member.ts";

// What the member's thread and the thread of `http.remoteAddress` send each other.

export interface ThreadConfig {
  readonly address: Address;
  readonly name: string;
  readonly hasCertificate: boolean;
  readonly state: MemberState;
}

export interface MemberState {
  readonly role: RoleState;
  readonly primary: ServedMember["primary"];
  readonly generation: ServedMember["generation"];
  /** Undefined: the member has no gate. */
  readonly isGateOpen: boolean | undefined;
}

/** A client can't choose a value in here, so there are only a few different questions at a time. */
export type Question =
  | { readonly ask: "certificate" | "gate" | "metrics" | "preStop" | "state" | "status" }
  | { readonly ask: "role"; readonly after: number }
  | { readonly ask: "probe"; readonly type: ProbeType; readonly host: string };

/** Has the field with the name of the question, if there is one. */
export interface Answer {
  readonly certificate?: TlsIdentity | undefined;
  readonly metrics?: Awaited<ReturnType<ServedMember["metrics"]>>;
  readonly probe?: Health | undefined;
  readonly status?: StatusDocument;
  /** The member could not answer. */
  readonly error?: string;
}

export type ToMember =
  | { readonly type: "ask"; readonly id: number; readonly question: Question }
  | { readonly type: "cancel"; readonly id: number }
  | { readonly type: "log"; readonly level: keyof Logger; readonly message: string }
  | { readonly type: "listening"; readonly address: Address }
  | {
      readonly type: "failed";
      readonly code: ErrorCode;
      readonly message: string;
      readonly hint: string;
    };

export type ToThread =
  | {
      readonly type: "answer";
      readonly id: number;
      readonly answer: Answer;
      readonly state: MemberState;
    }
  | { readonly type: "close" };
