import { request as httpRequest } from "node:http";
import { MetaMasterError } from "../../../base/errors.ts";
import { SystemClock } from "../../../base/system/system-clock.ts";
import type { Position } from "../../../log/format/entry.ts";
import { RoleBoard } from "../../../member/role-board.ts";
import type { SwitchoverRequest, SwitchoverResult } from "../../../member/switchover/switchover.ts";
import type { Gate } from "../../pod/gate.ts";
import type { Barrier } from "../../../member/term/barrier.ts";
import type { ServedMember } from "../served-member.ts";
import { MemberHttp, type HttpConfig } from "../server.ts";
import { silent } from "../../../base/testing/silent-logger.ts";
import type { StatusDocument } from "../../../../../api/src/status.ts";

const clock = new SystemClock();
const position: Position = { slot: 7, chain: "c0ffee" };

class StubMember implements ServedMember {
  gate: Gate | undefined;
  probes: ServedMember["probes"];
  preStop: ServedMember["preStop"];
  readonly name = "alpha";
  readonly board = new RoleBoard(clock);
  readonly primary = { member: "alpha", epoch: 3 };
  readonly generation = undefined;
  isPaused = false;
  readonly asked: unknown[] = [];
  barrierWork: (signal: AbortSignal) => Promise<Barrier> = () =>
    Promise.resolve({ position, waitedMs: 1.5 });

  readonly roleRequests: string[] = [];

  roleAsked(isLoading: boolean): () => void {
    this.roleRequests.push(isLoading ? "loading" : "loaded");
    return () => void this.roleRequests.push("ended");
  }

  get control(): this {
    return this;
  }

  barrier(signal: AbortSignal): Promise<Barrier> {
    return this.barrierWork(signal);
  }

  async waitForStaged(): Promise<void> {
    this.asked.push({ staged: true });
  }

  checkpoint(): Promise<Position> {
    return Promise.resolve(position);
  }

  switchover(request: SwitchoverRequest): Promise<SwitchoverResult> {
    this.asked.push(request);
    return Promise.resolve({
      primary: "beta",
      epoch: 4,
      prepareMs: 1,
      stopMs: 2,
      shipMs: 3,
      claimMs: 4,
      openMs: 5,
      master: "Healthy",
    });
  }

  undo(request: object): Promise<{ replaced: number; target: string }> {
    this.asked.push(request);
    return Promise.resolve({ replaced: 9, target: "beta" });
  }

  planLoss(): never {
    throw new MetaMasterError("AcceptLossRefused", "This member is the primary.");
  }

  acceptLoss(slot: number): Promise<{ at: number }> {
    this.asked.push({ slot });
    return Promise.resolve({ at: slot + 1 });
  }

  resume(reason: string): void {
    if (reason !== "LogGap") {
      throw new MetaMasterError("ResumeReasonMismatch", "another reason", {
        hint: "say LogGap",
      });
    }
    this.asked.push(reason);
  }

  status(): StatusDocument {
    return { cluster: "demo", member: "alpha", role: "Primary" } as StatusDocument;
  }

  metrics(): Promise<{ contentType: string; text: string }> {
    return Promise.resolve({
      contentType: "text/plain; version=0.0.4",
      text: "metamaster_epoch 3\n",
    });
  }
}

/** Rejects with the signal's reason. */
export function untilAborted(
  signal: AbortSignal,
  onAborted: (reason: unknown) => void = () => undefined,
): Promise<never> {
  return new Promise((_, reject) => {
    const end = (): void => {
      onAborted(signal.reason);
      reject(signal.reason as Error);
    };
    if (signal.aborted) end();
    else signal.addEventListener("abort", end, { once: true });
  });
}

export const TOKEN = "0123abcd";
const authorization = `Bearer ${TOKEN}`;

interface Answer {
  readonly status: number;
  readonly body: Record<string, unknown>;
}

/** A server with a stub for its member. */
export class TestServer {
  readonly member = new StubMember();
  #http = this.make();
  url = "";

  make(config: Partial<HttpConfig> = {}): MemberHttp {
    return new MemberHttp(
      {
        address: { host: "127.0.0.1", port: 0 },
        access: { from: "SameMachine", token: TOKEN },
        ...config,
      },
      { clock, logger: silent, member: this.member },
    );
  }

  async open(config: Partial<HttpConfig> = {}): Promise<void> {
    this.#http = this.make(config);
    const { port } = await this.#http.listen();
    this.url = `http://127.0.0.1:${port}`;
  }

  async close(): Promise<void> {
    await this.#http.close();
  }

  async call(path: string, init: RequestInit = {}): Promise<Answer> {
    const answer = await fetch(new URL(path, this.url), { headers: { authorization }, ...init });
    return { status: answer.status, body: (await answer.json()) as Record<string, unknown> };
  }

  /** Also sends headers that `fetch` does not allow. */
  raw(
    path: string,
    options: { method?: string; headers?: Record<string, string>; body?: string },
  ): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const sent = httpRequest(
        new URL(path, this.url),
        { method: options.method ?? "POST", headers: { authorization, ...options.headers } },
        (answer) => {
          let text = "";
          answer.on("data", (chunk: Buffer) => (text += chunk.toString()));
          answer.on("end", () =>
            resolve({
              status: answer.statusCode ?? 0,
              body: JSON.parse(text) as Record<string, unknown>,
            }),
          );
        },
      );
      sent.on("error", reject);
      sent.end(options.body);
    });
  }
}
