import { Scope } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { hostNames } from "../../base/system/host-names.ts";
import { readProcFile } from "../../base/system/proc-file.ts";
import { runTask } from "../../base/concurrency/run-task.ts";
import { Problems } from "../../base/problems.ts";
import { DirectConnections } from "../durability/direct-connections.ts";
import { MasterInspector, type MasterInspectorDeps } from "../durability/master-inspector.ts";
import { checkReplyProgram, REPLY_PROGRAM } from "../durability/native-replies.ts";
import { ReplyEvidence } from "../durability/reply-evidence.ts";
import { ReplyProxy } from "../durability/reply-proxy.ts";
import { SyncServer } from "../durability/sync-server.ts";
import type { LiveConfig } from "../config/live-config.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import type { Master } from "../../member/master.ts";
import type { MemberEnd } from "../../member/member-end.ts";
import type { Member } from "../../member/member.ts";
import type { MemberConfig } from "../../member/member-config.ts";
import { MemberMetrics } from "../metrics/member-metrics.ts";
import { TlsNetwork } from "../peer/tls-network.ts";
import { fenceOtherPods } from "../pod/label-fence.ts";
import type { OwnPod } from "../pod/own-pod.ts";
import { maintainPod } from "../pod/pod-maintenance.ts";
import { podTopology } from "../pod/pod-topology.ts";
import { PodWatch } from "../pod/pod-watch.ts";
import { keepRoleLabel } from "../pod/role-label.ts";
import { stopLeftMaster } from "../pod/stop-left-master.ts";
import { replicatedPaths } from "../durability/synced-files.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import type { CachedBarrier } from "../../member/cached-barrier.ts";
import { CurrentFile } from "../../replica/ship/source/current-file.ts";
import { lockDirectory, watchLock } from "./lock-directory.ts";
import { storesOf } from "./connect-bucket.ts";
import { openKubernetes, type Kubernetes } from "./kubernetes.ts";
import type { MasterMaker } from "./make-master.ts";
import { makeHoldServer, makeProbes, makeServingCheck } from "./hold-server.ts";
import { makeMember, type MadeMember } from "./make-member.ts";
import { ListedMembers } from "./member-list.ts";
import { MemberListeners } from "./member-listeners.ts";
import { makePreStop } from "./pre-stop.ts";
import { ProtectionLogger } from "./protection-logger.ts";
import { checkLocalFormats } from "../../member/local-formats.ts";
import { RunningMember } from "./running-member.ts";
import { holdersOf, lockHolders } from "../proc/lock-holders.ts";
import { healthCheck, layerConfigOf, lockDirectoriesOf, syncSocketOf } from "./layer-config.ts";
import { makeRoomToStart, removeUndoFiles } from "../../replica/disk/files/own-folders.ts";
import { watchQuarantines } from "./watch-quarantines.ts";
import type { Wiring } from "./wiring.ts";
import { productVersion, type System } from "./system.ts";

export interface RunMemberDeps {
  /** As it was at the start. */
  readonly config: LoadedConfig["config"];
  readonly live: LiveConfig;
  readonly master: MasterMaker;
  readonly system: System;
  readonly logger: Logger;
  readonly progress: Progress;
  /** Called before the member can start the master, so that the caller can kill it on a defect. */
  readonly onMade: (member: Member, master: Master) => void;
}

/** A problem that follows from other state is logged within this time. */
const PROBLEMS_CHECK_MS = 1000;

const stoppedEarly: MemberEnd = { reason: "Stopped", masterExit: undefined, unshipped: false };

/** Runs one member until `signal` aborts, which stops it gracefully, or until it can't continue. */
export async function runMember(deps: RunMemberDeps, signal: AbortSignal): Promise<MemberEnd> {
  const { config, system, logger, master } = deps;
  const kubernetes =
    config.election.type === "Lease" ? await openKubernetes(config, system) : undefined;
  const folders = new LocalFolders(config.dataDirectory);
  const waitsForOthers = master.container !== undefined;
  const lock = await unlessAborted(signal, () =>
    lockDirectory({ system, logger, folders, waitsForOthers }, signal),
  );
  if (lock === undefined) return stoppedEarly;
  const problems = new Problems({ ...system, logger });
  const scope = new Scope(signal);
  const watch = new Scope(scope.signal);
  let removed: MetaMasterError | undefined;
  // Not awaited, because a check can hang with the disk.
  void watchLock({ ...system, logger, problems, folders }, watch.signal, (error) => {
    removed = error;
    scope.abort(new MetaMasterError("MemberStopped", `${folders.alive} was removed`));
  });
  let peers: TlsNetwork | undefined;
  try {
    await checkLocalFormats(folders, { ...system, logger });
    // An undo that was killed has left its downloads.
    await removeUndoFiles(system.fs, folders);
    await makeRoomToStart(system.fs, folders);
    if (config.peer.address !== undefined && config.failover.detection > 0)
      peers = await TlsNetwork.listen(config.peer.address, { ...system, logger });
    const end = await runServed({ ...deps, problems, kubernetes, peers, scope });
    if (removed !== undefined && end.reason !== "MasterWillNotDie") throw removed;
    return end;
  } finally {
    watch.abort(new Error("the member has ended"));
    scope.close();
    await peers?.close();
    await lock.release();
  }
}

interface RunDeps extends RunMemberDeps {
  readonly problems: Problems;
  readonly kubernetes: Kubernetes | undefined;
  readonly peers: Wiring["peers"];
  /** Aborting it stops the member gracefully. */
  readonly scope: Scope;
}

interface ServedRun extends RunDeps {
  readonly made: MadeMember;
  readonly pod: ReturnType<typeof watchPod> | undefined;
  readonly metrics: MemberMetrics;
  readonly served: RunningMember;
  /** The URL of the HTTP API on this machine. */
  readonly url: string;
  /** Runs until the member has ended. */
  readonly inBackground: (task: (signal: AbortSignal) => Promise<void>) => void;
}

/** The HTTP API comes first and goes last, so that status and metrics are always there. */
async function runServed(deps: RunDeps): Promise<MemberEnd> {
  const { config, system, logger, problems, kubernetes } = deps;
  const metrics = new MemberMetrics(productVersion());
  const facts = {
    cluster: config.cluster,
    bucket: config.bucket.url,
    version: productVersion(),
    pid: process.pid,
    startedWallMs: system.clock.wallMs() - process.uptime() * 1000,
  };
  let url = "";
  const master = deps.master.make(() => url);
  const pod = kubernetes && watchPod(deps, kubernetes.pod);
  const made = makeMember({
    ...environmentOf(deps, metrics, pod?.watch),
    master,
    hooks: {
      failover: (record) => metrics.becamePrimary(record),
      acknowledged: (waitedMs) => {
        metrics.barrierServed(waitedMs);
        served.barrierServed();
      },
      grantAged: (ageMs) => metrics.grantAged(ageMs, system.clock.wallMs()),
      successorDropped: () => metrics.successorDropped(),
      quarantined: () => metrics.quarantined(),
      masterStarting: (isShipped) => served.masterStarting(isShipped),
      isMasterHung: () => {
        const { hungPorts = [], usedPorts = [] } = served.servingCheck?.serving ?? {};
        return hungPorts.some((port) => usedPorts.includes(port));
      },
      masterStopping: async () => {
        await Promise.all(served.proxies.map((proxy) => proxy.quiesce()));
      },
    },
  });
  const served: RunningMember = new RunningMember(made, facts, metrics, {
    clock: system.clock,
    problems,
    gate: deps.master.container?.containerGate,
    live: deps.live,
  });
  const listeners = new MemberListeners(config, { ...system, logger, problems, member: served });
  const ended = new AbortController();
  const tasks: Promise<void>[] = [];
  const inBackground: ServedRun["inBackground"] = (task) => void tasks.push(task(ended.signal));
  try {
    url = await listeners.listen();
    inBackground((signal) => deps.live.run(problems, signal));
    inBackground((signal) => logChanges(deps, made, served, signal));
    // Not awaited, because a listing can hang with the disk.
    const { quarantine } = new LocalFolders(config.dataDirectory);
    void watchQuarantines(quarantine, { ...system, logger, problems, served }, ended.signal);
    return await runMaster({ ...deps, made, pod, metrics, served, url, inBackground }, master);
  } finally {
    ended.abort(new Error("the member has ended"));
    await Promise.all(tasks);
    kubernetes?.client.close();
    await listeners.close();
  }
}

function environmentOf(
  { config, live, system, logger, problems, progress, kubernetes, peers }: RunDeps,
  metrics: MemberMetrics,
  watch: PodWatch | undefined,
): Omit<Wiring, "master" | "hooks"> {
  const nonce = Buffer.from(system.random.bytes(16)).toString("hex");
  return {
    config: layerConfigOf(live, nonce, () => podTopology(watch?.view)),
    system,
    logger,
    problems,
    progress,
    metrics,
    peers,
    bootId: readProcFile("/proc/sys/kernel/random/boot_id").trim(),
    ...storesOf(config, { system, logger, problems }, metrics),
    isLocked: (path) => holdersOf([path]).length > 0,
    hostNames,
    lease: kubernetes && { ...kubernetes, store: kubernetes.leases },
  };
}

async function runMaster(run: ServedRun, master: Master): Promise<MemberEnd> {
  const { problems, scope, inBackground, made, served } = run;
  const proxies = makeProxies(run);
  for (const proxy of proxies) await proxy.checkAddress();
  served.proxies = proxies;
  const syncServer = makeSyncServer(run);
  await syncServer?.listen(run.url);
  served.syncServer = syncServer;
  if (syncServer !== undefined) inBackground((signal) => syncServer.run(served.checks, signal));
  inspectMaster(run);
  listMembers(run);
  await holdProcesses(run, master);
  const isReady = await unlessAborted(scope.signal, () => preparePod(run, master));
  if (isReady === undefined) return stoppedEarly;
  run.onMade(made.member, master);
  for (const proxy of proxies) inBackground((signal) => proxy.run(served.board, signal));
  const { container } = run.master;
  if (container !== undefined) inBackground((signal) => container.guard(problems, signal));
  return await made.run(scope.signal);
}

/** Logs what no event announces. */
function logChanges(
  { system, logger, problems, kubernetes, live }: RunDeps,
  made: MadeMember,
  served: RunningMember,
  signal: AbortSignal,
): Promise<void> {
  const warnings = [
    () => made.replica()?.bucket.history.store.warning?.(),
    () => kubernetes?.warning(),
    () => live.settings?.problem,
  ];
  for (const warning of warnings)
    problems.until().watch("Files", () => {
      const message = warning();
      return message && new MetaMasterError("ReloadFailed", message, { hint: "" });
    });
  const protection = new ProtectionLogger(logger);
  const work = async (): Promise<void> => {
    problems.update();
    protection.log(served.acknowledgedWrites);
  };
  const task = {
    source: "Verification",
    name: "update the status",
    work,
    pause: PROBLEMS_CHECK_MS,
  } as const;
  return runTask(task, { ...system, logger, problems }, signal);
}

/** On Kubernetes, the resource lists the members. */
function listMembers(run: ServedRun): void {
  const { config, system, logger, problems, made, served, inBackground } = run;
  if (run.kubernetes !== undefined || run.master.container !== undefined) return;
  const leaseMs = config.failover.leaseDuration;
  const requests = (): RunningMember["requests"] => served.requests;
  const listed = new ListedMembers({ ...system, logger, problems, made, leaseMs, requests });
  served.members = listed.list;
  inBackground((signal) => listed.run(signal));
}

function watchDirectConnections(run: ServedRun): DirectConnections {
  const { config, system, logger, served, inBackground } = run;
  // With `HoldProcess` this process runs the probes that have a port.
  const kubeletProbes = run.master.container !== undefined && config.gate !== "HoldProcess";
  const hasCommand =
    config.health.exec !== undefined || config.probes.some(({ port }) => port === undefined);
  const direct = new DirectConnections({
    clock: system.clock,
    masters: config.proxy.map(({ master }) => master),
    probes: { isLocal: kubeletProbes || hasCommand, isRemote: kubeletProbes },
    masterPids: () => lockHolders(lockDirectoriesOf(config)()).map(({ pid }) => pid),
    isServing: () => served.board.state.writable,
    durableLagMs: () => 1000 * (served.member.status.ship?.durableLagSeconds ?? 0),
  });
  served.direct = direct;
  inBackground((signal) => direct.run({ ...system, logger, problems: served.checks }, signal));
  return direct;
}

function makeProxies(run: ServedRun): readonly ReplyProxy[] {
  const { config, system, logger, problems, served } = run;
  if (config.proxy.length === 0) return [];
  checkReplyProgram(REPLY_PROGRAM);
  const direct = watchDirectConnections(run);
  const files = masterFilesOf(run);
  // A restart in place changes no role.
  const isServing = (): boolean =>
    files.isServing() && served.member.status.masterStart?.elapsedMs === undefined;
  const hasHealthCheck = healthCheck(config).type !== "None";
  const replies = new ReplyEvidence({ ...files, isServing, hasHealthCheck });
  served.replies = replies;
  served.board.onRole(() => replies.serving.notify());
  run.inBackground((signal) => replies.run({ ...system, logger, problems: served.checks }, signal));
  const barrier = async (signal: AbortSignal): Promise<CachedBarrier> => {
    const { member } = served;
    await member.barrier(signal);
    return member.cachedBarrier();
  };
  const isAdopting = (): boolean => served.member.adoption === "Uploading";
  return config.proxy.map(
    (each) =>
      new ReplyProxy(each, {
        ...system,
        logger,
        problems,
        barrier,
        isAdopting,
        checkDatabases: (signal) => served.member.checkDatabases(signal),
        program: REPLY_PROGRAM,
        onConnection: (port, isOpen) => {
          direct.ownConnection(port, each.master.port, isOpen);
          if (isOpen) replies.clientConnected();
        },
      }),
  );
}

function makeSyncServer(run: ServedRun): SyncServer | undefined {
  const { config, system, served } = run;
  if (config.durability !== "OnSync") return undefined;
  return new SyncServer(syncSocketOf(config), {
    ...masterFilesOf(run),
    barrier: (signal) => served.member.barrier(signal, "Existing"),
    whileMasterWaits: (wait) => served.member.whileMasterWaits(wait),
    onFileSynced: (inode, isMapping) => served.member.fileSynced(inode, isMapping),
    manifestOf: (directory) => new CurrentFile(system.fs, directory).mark(),
    checkDatabases: (signal) => served.member.checkDatabases(signal),
    adoption: () => served.member.adoption,
    isStandby: () => served.board.state.role === "Standby",
  });
}

function inspectMaster(run: ServedRun): void {
  const { served, inBackground } = run;
  const inspector = new MasterInspector(masterFilesOf(run));
  served.inspector = inspector;
  served.board.onRole(() => inspector.serving.notify());
  inBackground((signal) => inspector.run(served.checks, signal));
}

function masterFilesOf({ config, system, logger, served }: ServedRun): MasterInspectorDeps {
  return {
    ...system,
    logger,
    directories: lockDirectoriesOf(config),
    dataDirectory: config.dataDirectory,
    isReplicated: replicatedPaths(config.exclude),
    isServing: () => served.board.state.role === "Primary",
  };
}

/** Answers the probes of the master's container, and holds its process with `gate: HoldProcess`. */
async function holdProcesses(run: ServedRun, master: Master): Promise<void> {
  const { config, system, logger, served, inBackground } = run;
  const { hold, gate } = run.master.container ?? {};
  const { syncDirectory: directory } = config;
  if (gate === undefined || directory === undefined) return;
  if (hold === undefined && config.probes.length === 0) return;
  const probes = makeProbes(config, { ...system, member: served.member, gate, master });
  const server = makeHoldServer(hold, probes, { directory, logger });
  served.probes = probes;
  await server.listen();
  inBackground((signal) => server.run(signal));
}

/** Starts the tasks of a pod, and stops a master that an earlier run has left. */
async function preparePod(run: ServedRun, master: Master): Promise<true> {
  const { system, logger, problems, kubernetes, pod, served, scope, inBackground } = run;
  const tasks = { ...system, logger, problems };
  const { container } = run.master;
  const { cluster } = run.config;
  const term = { cluster, roles: served.board, checkLeads: () => served.member.checkLeads() };
  if (pod !== undefined) {
    inBackground((signal) => pod.watch.run(signal));
    const { proxies } = served;
    if (proxies.length > 0) served.preStop = makePreStop({ ...run, ...pod, proxies });
    inBackground((signal) => keepRoleLabel({ ...tasks, ...term, ...pod }, signal));
  }
  if (kubernetes !== undefined) {
    const fence = { member: run.config.member, ...term, pods: kubernetes.pods };
    inBackground((signal) => fenceOtherPods({ ...tasks, ...fence }, signal));
  }
  // The master's container may have been running since before this process was restarted.
  await container?.watchdogReady();
  const masterWasRunning = container?.isDatabaseOpen() ?? false;
  if (container !== undefined) {
    const { durability, stop } = run.config;
    // The syncs of the old master can't return any more, so it could not stop gracefully.
    const graceMs = durability === "OnSync" ? 0 : stop.grace;
    await stopLeftMaster({ ...tasks, master, isRunning: masterWasRunning, graceMs }, scope.signal);
    if (run.config.gate !== "HoldStart") container.containerGate.open();
  }
  const { member } = served;
  if (pod !== undefined && container !== undefined) {
    const { gate, isDatabaseOpen, openDatabases } = container;
    const checked = { served, master, gate, openDatabases, ...pod };
    const servingCheck = makeServingCheck(run.config, { ...tasks, ...checked });
    served.servingCheck = servingCheck;
    inBackground((signal) => servingCheck.run(signal));
    inBackground((signal) =>
      maintainPod({ ...tasks, ...checked, member, isDatabaseOpen, masterWasRunning }, signal),
    );
  }
  return true;
}

/** Undefined: `signal` aborted before `work` was done. */
async function unlessAborted<T>(
  signal: AbortSignal,
  work: () => Promise<T>,
): Promise<T | undefined> {
  try {
    return await work();
  } catch (error) {
    if (signal.aborted) return undefined;
    throw error;
  }
}

/**
 * A pod that is gone from Kubernetes is replaced by another one, and no Service leads to it any
 * more. Its member stops gracefully, so that the tail is shipped and the lease released.
 */
function watchPod(
  { config, system, logger, problems, scope }: RunDeps,
  pod: OwnPod,
): { readonly pod: OwnPod; readonly watch: PodWatch; readonly gateType: MemberConfig["gate"] } {
  const onGone = (): void => {
    const why = "this pod was deleted from Kubernetes, but its containers still run";
    logger.warn({}, `${why}: stopping`);
    scope.abort(new MetaMasterError("MemberStopped", why));
  };
  return {
    pod,
    watch: new PodWatch({ pod, clock: system.clock, logger, problems, onGone }),
    gateType: config.gate,
  };
}
