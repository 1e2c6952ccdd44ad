import type { ErrorCode } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { StatusDocument } from "../../../../api/src/status.ts";
import type { Address } from "../config/address.ts";
import type { Health } from "../../member/health.ts";
import type { RoleState } from "../../member/role-board.ts";
import type { ProbeType } from "../pod/master-probes.ts";
import type { TlsIdentity } from "./certificate-files.ts";
import type { ServedMember } from "./served-member.ts";

// These are the messages between the member's thread and the worker thread that serves
// `http.remoteAddress`.

/** What the worker thread gets when it starts. */
export interface ThreadConfig {
  readonly address: Address;
  readonly name: string;
  readonly hasCertificate: boolean;
  readonly statusToken: string | undefined;
  readonly state: MemberState;
}

/** The part of the member's state that comes with every answer. */
export interface MemberState {
  readonly role: RoleState;
  readonly primary: ServedMember["primary"];
  readonly generation: ServedMember["generation"];
  readonly isPaused: boolean;
  readonly handover: ServedMember["handover"];
  /** Whether the master's container may start. Undefined if the master is a child process. */
  readonly isGateOpen: boolean | undefined;
}

/**
 * What the worker thread can ask the member's thread. An HTTP client can't put arbitrary values in
 * a question, so there are only a few distinct ones at a time.
 */
export type Question =
  | { readonly ask: "certificate" | "gate" | "metrics" | "preStop" | "state" | "status" }
  | { readonly ask: "role"; readonly after: number }
  | { readonly ask: "probe"; readonly type: ProbeType; readonly host: string };

/**
 * The reply to a question. A result, if there is one, is in the field that is named like the
 * question.
 */
export interface Answer {
  readonly certificate?: TlsIdentity | undefined;
  readonly metrics?: Awaited<ReturnType<ServedMember["metrics"]>>;
  readonly probe?: Health | undefined;
  readonly status?: StatusDocument;
  /** Why the member could not answer. */
  readonly error?: string;
}

/** A message from the worker thread to the member's thread. */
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

/** A message from the member's thread to the worker thread. */
export type ToThread =
  | {
      readonly type: "answer";
      readonly id: number;
      readonly answer: Answer;
      readonly state: MemberState;
    }
  | { readonly type: "close" };
