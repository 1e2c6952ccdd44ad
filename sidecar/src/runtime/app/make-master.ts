import { copyFileSync, existsSync, renameSync } from "node:fs";
import { basename } from "node:path";
import { KEEPER_DIRECTORY } from "../../../../api/src/image-keepers.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import {
  checkSyncLibrary,
  HOLD_PROGRAM,
  SYNC_LIBRARY,
  withSyncLibrary,
} from "../durability/preload.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { ChildMaster } from "../master/child-master.ts";
import { healthProbe } from "../master/health-probes.ts";
import type { Master } from "../../member/master.ts";
import { ContainerMaster } from "../pod/container-master.ts";
import { NOT_IN_POD_HINT, notInPodReason } from "../pod/pod-check.ts";
import { LinuxProcessTable } from "../pod/process-table.ts";
import { DatabaseLockout } from "../pod/database-lockout.ts";
import { Gate } from "../pod/gate.ts";
import { ProcessHold } from "../pod/process-hold.ts";
import { WatchdogClient } from "../pod/watchdog-client.ts";
import { healthCheckOf, lockDirectoriesOf, syncSocketOf } from "./layer-config.ts";
import type { System } from "./system.ts";

export interface MakeMasterDeps {
  readonly config: LoadedConfig["config"];
  readonly system: System;
  readonly logger: Logger;
}

/**
 * One of the two ways to run the master: as a child process, or in another container of the pod.
 */
export interface MasterMaker {
  /**
   * Returns the object that controls the master, without starting the master. By the time of that
   * start, `url` must return the address of this member's HTTP API.
   */
  make(url: () => string): Master;
  /** Returns the PIDs of the master's processes, or undefined while they are unknown. */
  pids(): readonly number[] | undefined;
  /**
   * The controls for a master in a container of its own, which can run before the sidecar does.
   * Undefined for a child process.
   */
  readonly container?: {
    /** Open while the master may run. */
    readonly gate: Gate;
    /**
     * Open once the kubelet may start the master's container. With `gate: HoldStart` this is the
     * same object as `gate`. Otherwise it opens when the databases are locked.
     */
    readonly containerGate: Gate;
    /** Keeps the master's process waiting until the gate opens. Only with `gate: HoldProcess`. */
    readonly hold: ProcessHold | undefined;
    /**
     * Resolves once the sidecar and the watchdog know each other's PID. Also resolves if the
     * connection fails, or after three seconds.
     */
    readonly watchdogReady: () => Promise<void>;
    /** Whether a process has one of the databases open. */
    readonly isDatabaseOpen: () => boolean;
    /**
     * Keeps processes out of the databases that reach a standby later. See `ContainerMaster.guard`.
     */
    readonly guard: ContainerMaster["guard"];
  };
}

/**
 * Sets up a master that runs as a child process, for `metamaster run -- COMMAND`, without starting
 * it. With `durability: OnSync` the master's environment preloads the library. Throws
 * `NativeCodeMissing` if that library can't be used.
 */
export function childMaster(
  { config, system, logger }: MakeMasterDeps,
  [command, ...args]: readonly [string, ...string[]],
): MasterMaker {
  const environment = { env: process.env, cwd: process.cwd() };
  const isOnSync = config.durability === "OnSync";
  if (isOnSync) checkSyncLibrary(SYNC_LIBRARY);
  const env = isOnSync
    ? withSyncLibrary(process.env, { library: SYNC_LIBRARY, socket: syncSocketOf(config) })
    : process.env;

  const { member, cluster, dataDirectory } = config;
  const lockDirectories = lockDirectoriesOf(config);
  const probe = healthProbe(healthCheckOf(config), environment);
  let master: ChildMaster | undefined;
  return {
    pids: () => master?.pids(),
    make: (url) => {
      master = new ChildMaster(
        {
          command,
          args,
          ...environment,
          env,
          url,
          member,
          cluster,
          dataDirectory,
          lockDirectories,
        },
        { clock: system.clock, logger, probe },
      );
      return master;
    },
  };
}

/**
 * Copies MetaMaster's native `files` into the directory that is shared with the master's container,
 * whose image doesn't have them. Throws `UsageInvalid` if `directory` is undefined. `setting` is
 * the setting that needs the files, for error messages.
 */
function shareWithMaster(
  directory: string | undefined,
  files: readonly string[],
  setting: string,
): void {
  if (directory === undefined) {
    const message = `\`${setting}\` with \`metamaster sidecar\` needs \`syncDirectory\`.`;
    const hint = "Share a volume with the master's container, and set syncDirectory to its path.";
    throw new MetaMasterError("UsageInvalid", message, { hint });
  }

  for (const file of files) {
    checkSyncLibrary(file, setting);
    // A running master may have the old file mapped, so it is replaced and not overwritten.
    const target = `${directory}/${basename(file)}`;
    copyFileSync(file, `${target}.new`);
    renameSync(`${target}.new`, target);
  }
}

/**
 * Sets up the control of a master in another container of the pod, for `metamaster sidecar`. Copies
 * the native files into `syncDirectory` if the settings need them. Throws `UsageInvalid` outside a
 * pod, or without `watchdogSocket`.
 */
export function containerMaster({ config, system, logger }: MakeMasterDeps): MasterMaker {
  const notInPod = notInPodReason(process.env);
  if (notInPod !== undefined) {
    const message = `\`metamaster sidecar\` runs only in a pod: ${notInPod}.`;
    throw new MetaMasterError("UsageInvalid", message, { hint: NOT_IN_POD_HINT });
  }
  const { syncDirectory, watchdogSocket } = config;
  if (watchdogSocket === undefined) {
    const message = "`metamaster sidecar` needs `watchdogSocket`.";
    const hint =
      "Run `metamaster watchdog` in a container of its own, and set watchdogSocket to its --socket. The operator does both.";
    throw new MetaMasterError("UsageInvalid", message, { hint });
  }

  if (config.durability === "OnSync") {
    shareWithMaster(syncDirectory, [SYNC_LIBRARY, HOLD_PROGRAM], "durability: OnSync");
  }
  if (config.gate === "HoldProcess") {
    shareWithMaster(syncDirectory, [SYNC_LIBRARY, HOLD_PROGRAM], "gate: HoldProcess");
  } else if (config.probes.some(({ port }) => port === undefined)) {
    shareWithMaster(syncDirectory, [HOLD_PROGRAM], "probes");
  }

  if (existsSync(KEEPER_DIRECTORY)) {
    shareWithMaster(KEEPER_DIRECTORY, [HOLD_PROGRAM], "gate: HoldStart");
  }

  const { clock } = system;
  const gate = new Gate();
  const lockout = new DatabaseLockout(config.dataDirectory, config.exclude);
  const table = new LinuxProcessTable();
  const hold =
    config.gate === "HoldProcess"
      ? new ProcessHold(gate, table, `${syncDirectory}/released`)
      : undefined;
  const watchdog = new WatchdogClient(watchdogSocket, clock, logger, (pid) => {
    table.peer = pid;
  });
  const probe = healthProbe(healthCheckOf(config), { env: process.env, cwd: process.cwd() });
  const master = new ContainerMaster({
    clock,
    logger,
    probe,
    gate,
    hold,
    lockout,
    table,
    watchdog,
  });

  return {
    pids: () => master.pids(),
    make: () => {
      watchdog.connect();
      return master;
    },
    container: {
      gate,
      containerGate: config.gate === "HoldStart" ? gate : new Gate(),
      hold,
      watchdogReady: () => watchdog.handshake(),
      isDatabaseOpen: () => isAnyOpen(lockout),
      guard: (problems, signal) => master.guard(problems, signal),
    },
  };
}

/**
 * Returns whether a process has one of the databases open. Also returns true if the disk can't be
 * read, because that can't be ruled out then.
 */
function isAnyOpen(lockout: DatabaseLockout): boolean {
  try {
    return lockout.holders().length > 0;
  } catch {
    return true;
  }
}
