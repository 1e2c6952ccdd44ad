import type { MasterDeadlines, MasterExit, StopOptions } from "../../src/member/master.ts";
import type { Member } from "../../src/member/member.ts";
import { never } from "../environment/sim-process.ts";
import { ModelMaster, type ModelMasterDeps } from "./model-master.ts";

const ASK_EVERY_MS = 200;
const KILLED: MasterExit = { code: undefined, signal: "SIGKILL" };

interface RoleAwareDeps extends ModelMasterDeps {
  /** How long the master loads its state after each start. */
  readonly loadMs: number;
  readonly member: () => Member | undefined;
}

/** One process of the master. */
interface Run {
  loadedMs: number;
  readonly exit: PromiseWithResolvers<MasterExit>;
}

/**
 * A master for `gate: RoleAware`. It runs on standbys too, loads its state, and keeps asking for
 * its role. Once it has loaded and may write, it behaves like any `ModelMaster`.
 */
export class RoleAwareMaster extends ModelMaster {
  /** How often it was started on a primary, where clients have to wait for its load. */
  coldStarts = 0;
  readonly #deps: RoleAwareDeps;
  #run: Run | undefined;
  #deadlineMs = Infinity;

  constructor(deps: RoleAwareDeps) {
    super(deps);
    this.#deps = deps;
  }

  override get running(): boolean {
    return this.#run !== undefined;
  }

  override async start(_epoch: number, leaseMs: number): Promise<void> {
    const { sidecar, machine, loadMs } = this.#deps;
    if (!sidecar.alive) return never();
    if (this.#run !== undefined) throw new Error("the master runs already");
    if (leaseMs < Infinity) this.coldStarts++;
    const nowMs = machine.monotonicMs();
    this.#deadlineMs = nowMs + leaseMs;
    this.#run = { loadedMs: nowMs + loadMs, exit: Promise.withResolvers() };
    this.#ask(this.#run);
  }

  /** Makes it load for `ms` again, as a master does that finds a gap in its journal. */
  reload(ms: number): void {
    if (this.#run === undefined) return;
    this.#run.loadedMs = this.#deps.machine.monotonicMs() + ms;
    this.#deps.member()?.recordRoleRequest(true)();
  }

  override extend(deadlines: MasterDeadlines): void {
    this.#deadlineMs = deadlines.stopMs;
    super.extend(deadlines);
  }

  override exited(): Promise<MasterExit> {
    return this.#run?.exit.promise ?? super.exited();
  }

  override async stop(how: StopOptions): Promise<MasterExit> {
    if (!super.running) this.#end(this.#run, KILLED);
    const run = this.#run;
    const exit = await super.stop(how);
    this.#end(run, exit);
    return exit;
  }

  override async kill(withinMs: number): Promise<void> {
    if (!super.running) this.#end(this.#run, KILLED);
    const run = this.#run;
    await super.kill(withinMs);
    this.#end(run, KILLED);
  }

  /** Asks for the role until the run is over, and opens the databases as soon as it may. */
  #ask(run: Run, hasOpened = false): void {
    const { sidecar, machine, member } = this.#deps;
    if (this.#run !== run) return;
    const nowMs = machine.monotonicMs();
    const isLoading = nowMs < run.loadedMs;
    member()?.recordRoleRequest(isLoading)();

    const { writable = false, epoch = 0 } = member()?.roles.state ?? {};
    const opens = writable && !isLoading && !hasOpened && nowMs < this.#deadlineMs;
    if (opens) {
      void super.start(epoch, this.#deadlineMs - nowMs);
      void super.exited().then((exit) => this.#end(run, exit));
    }
    sidecar.after(machine.virtualMs(ASK_EVERY_MS), () => this.#ask(run, hasOpened || opens));
  }

  #end(run: Run | undefined, exit: MasterExit): void {
    if (this.#run === run) this.#run = undefined;
    run?.exit.resolve(exit);
  }
}
