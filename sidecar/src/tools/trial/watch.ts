import { chmodSync, closeSync, mkdtempSync, openSync, readdirSync, readlinkSync } from "node:fs";
import { existsSync, lstatSync, readSync, rmSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { basename, dirname, join, relative } from "node:path";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { excludedBy } from "../../base/glob.ts";
import { MasterInspector } from "../../runtime/durability/master-inspector.ts";
import { openFilesOf } from "../../runtime/durability/open-files.ts";
import { SYNC_LIBRARY, withSyncLibrary } from "../../runtime/durability/preload.ts";
import { syncListener, type Sync } from "../../runtime/durability/sync-listener.ts";
import { isWalOrManifest } from "../../runtime/durability/synced-files.ts";
import { healthProbe } from "../../runtime/master/health-probes.ts";
import { livingMembers } from "../../runtime/master/process-group.ts";
import { DataDirectory } from "../../replica/disk/files/data-directory.ts";
import { Listings } from "../../replica/disk/files/listing.ts";
import { exclusionOf, mayBeDiagnostic, type Exclusion } from "./diagnostic-files.ts";
import { FileActivity } from "./file-activity.ts";
import { ephemeralPorts, Listeners, type Port } from "./listeners.ts";
import { hasTraffic, isOfThisMachine, localAddress, type Behavior } from "./recommendation.ts";
import { databasesIn, isDatabaseFile, isWithin, survey, versionOf } from "./survey.ts";
import type { Survey } from "./survey.ts";
import { exitText, TrialMaster, type TrialConfig, type TrialDeps } from "./trial-master.ts";

const SAMPLE_MS = 200;
const HEALTH_PATHS = ["/healthz", "/health"];
const HEALTH_MS = 1000;
const START_BYTES = 16 * 1024;

export interface WatchConfig extends Pick<TrialConfig, "command" | "member" | "cluster"> {
  readonly dataDirectory: string;
  /** The user's. */
  readonly exclude: readonly string[];
  readonly stopGraceMs: number;
}

export interface WatchDeps extends TrialDeps {
  readonly fs: FileSystem;
  /** Tells the user how far the master is. */
  readonly note: (text: string) => void;
}

export interface Observation extends Behavior {
  /** These and the next two are relative to the data directory. */
  readonly databases: readonly string[];
  readonly otherFiles: readonly string[];
  /** Links, and names that a copy can't have. */
  readonly skipped: readonly string[];
  readonly exclusions: readonly Exclusion[];
  /** A file that is synced through it counts as not synced. */
  readonly hasIoUring: boolean;
  readonly writtenOutside: readonly string[];
  /** Ports that may be different at the next start. */
  readonly randomPorts: readonly number[];
  readonly health: { readonly http: string } | { readonly tcp: string } | undefined;
}

export interface EndOfWatch {
  /** Enough was seen. */
  readonly done: AbortSignal;
  /** Kills the master, and the watch rejects. */
  readonly signal: AbortSignal;
}

/** Runs the master and stops it. Throws `MasterStartFailed` if it ends by itself. */
export async function watchMaster(
  config: WatchConfig,
  deps: WatchDeps,
  { done, signal }: EndOfWatch,
): Promise<Observation> {
  const folder = mkdtempSync(join(tmpdir(), "metamaster-init-"));
  // The master may change its user.
  chmodSync(folder, 0o755);
  const socket = join(folder, "sync.sock");
  const env = withSyncLibrary(process.env, { library: SYNC_LIBRARY, socket });
  const trial = new TrialMaster({ ...config, env, health: { type: "None" } }, deps);
  const watch = new Watch(config, deps, trial);
  const server = syncListener(socket, {
    ...deps,
    dataDirectory: config.dataDirectory,
    isReplicated: () => true,
    onSync: (sync) => watch.synced(sync),
  });
  await server.listen();
  const ended = new AbortController();
  const serving = server.run(ended.signal);
  try {
    await trial.start();
    while (await pause(deps.clock, SAMPLE_MS, AbortSignal.any([done, signal]))) {
      if (!trial.master.running) break;
      await watch.sample();
    }
    signal.throwIfAborted();
    if (trial.master.running) return await watch.result();
    const how = exitText(await trial.master.exited());
    throw new MetaMasterError("MasterStartFailed", `The master ${how}`, {
      hint: "Check the command after `--`. The master must stay in the foreground.",
    });
  } finally {
    await trial
      .stop(config.stopGraceMs, signal)
      .finally(() => rmSync(folder, { recursive: true, force: true }))
      .finally(() => ended.abort());
    await serving;
  }
}

class Watch {
  readonly #config: WatchConfig;
  readonly #deps: WatchDeps;
  readonly #trial: TrialMaster;
  readonly #activity: FileActivity;
  readonly #listeners = new Listeners();
  readonly #outside = new Set<string>();
  readonly #syncedByFlag = new Set<string>();
  /** Files with a sync are never suggested for `exclude`. */
  readonly #synced = new Set<string>();
  readonly #notes = new Set<string>();
  #entries: Survey;
  #isLibraryLoaded = false;
  #hasIoUring = false;

  constructor(config: WatchConfig, deps: WatchDeps, trial: TrialMaster) {
    this.#config = config;
    this.#deps = deps;
    this.#trial = trial;
    this.#entries = survey(config.dataDirectory);
    this.#activity = new FileActivity(this.#entries);
  }

  synced(sync: Sync | undefined): void {
    if (sync === undefined || sync.kind === "Directory") return;
    if (sync.place === "Outside") this.#outside.add(sync.path);
    if (sync.place !== "Replicated") return;
    this.#isLibraryLoaded ||= basename(sync.path).startsWith("MANIFEST-");
    this.#synced.add(sync.path);
    const path = join(this.#config.dataDirectory, sync.path);
    const stat = lstatSync(path, { bigint: true, throwIfNoEntry: false });
    this.#activity.synced(sync.path, stat && versionOf(stat));
  }

  async sample(): Promise<void> {
    const pids = livingMembers(this.#trial.master.pid ?? -1);
    this.#listeners.sample(new Set(pids.flatMap(socketsOf)));
    for (const pid of pids) await this.#sampleOpenFiles(pid);
    this.#entries = survey(this.#config.dataDirectory);
    const { ports, hasClients } = this.#listeners;
    this.#activity.sample(this.#entries, { isListening: ports.length > 0, hasClients });
    for (const port of ports) this.#note(`The master listens on ${localAddress(port)}.`);
    const enough = "Writes are arriving. Continue until you have sent each kind of write.";
    if (!this.#notes.has(enough) && hasTraffic(this.#behavior(this.#exclusions())))
      this.#note(enough);
  }

  async result(): Promise<Observation> {
    const { dataDirectory, command } = this.#config;
    const { fs, clock } = this.#deps;
    const exclusions = this.#exclusions();
    const behavior = this.#behavior(exclusions);
    // A member's view, with its errors for a directory that can't be replicated.
    const layout = { dataDirectory, exclude: this.#exclude(exclusions), databases: [] };
    const listing = await new DataDirectory(fs, new Listings(fs, clock), layout).list([]);
    if (listing.problem !== undefined) throw listing.problem;
    const { min, max } = ephemeralPorts();
    const words = new Set(command.join(" ").split(/\D+/));
    const isRandom = ({ port }: Port): boolean =>
      port >= min && port <= max && !words.has(`${port}`);
    const directories = listing.found.map(({ path }) => path);
    const { manualWalFlush } = await new MasterInspector({
      ...this.#deps,
      dataDirectory,
      isReplicated: this.#isReplicated(exclusions),
      directories: () => directories,
      isServing: () => true,
    }).inspect();
    return {
      ...behavior,
      hasManualWalFlush: manualWalFlush.length > 0,
      hasIoUring: this.#hasIoUring,
      databases: directories.map((path) => relative(dataDirectory, path) || "."),
      otherFiles: listing.extraFiles.flatMap(({ path, stat }) =>
        stat.kind === "file" ? [path] : [],
      ),
      skipped: listing.skipped.map(({ path }) => path),
      exclusions,
      writtenOutside: [...this.#outside].filter((path) => existsSync(path)).toSorted(),
      randomPorts: behavior.ports.filter(isRandom).map(({ port }) => port),
      health: await this.#health(behavior.ports.filter((port) => !isRandom(port))),
    };
  }

  #note(text: string): void {
    if (!this.#notes.has(text)) this.#deps.note(text);
    this.#notes.add(text);
  }

  async #sampleOpenFiles(pid: number): Promise<void> {
    const { dataDirectory } = this.#config;
    const { written, hasIoUring } = await openFilesOf(pid);
    this.#hasIoUring ||= hasIoUring;
    for (const { path, syncsEachWrite } of written) {
      if (!isWithin(dataDirectory, path)) this.#outside.add(path);
      else if (syncsEachWrite) this.#syncedByFlag.add(relative(dataDirectory, path));
    }
  }

  #behavior(exclusions: readonly Exclusion[]): Behavior {
    const isReplicated = this.#isReplicated(exclusions);
    return {
      files: this.#activity.files.filter(({ path }) => isReplicated(path)),
      isLibraryLoaded: this.#isLibraryLoaded,
      unholdable: [...this.#syncedByFlag]
        .filter(isReplicated)
        .map((path) => `${path} is written with O_DSYNC`),
      hasManualWalFlush: false,
      outsideDatabases: [
        ...new Set([...this.#outside].filter(isWalOrManifest).map((path) => dirname(path))),
      ],
      barriers: this.#trial.barriers,
      ports: this.#listeners.ports,
      unixClients: [...this.#listeners.unixClients],
    };
  }

  #isReplicated(exclusions: readonly Exclusion[]): (path: string) => boolean {
    const isExcluded = excludedBy(this.#exclude(exclusions));
    return (path) => !isExcluded(path);
  }

  #exclude(exclusions: readonly Exclusion[]): string[] {
    return [...this.#config.exclude, ...exclusions.map(({ glob }) => glob)];
  }

  #exclusions(): Exclusion[] {
    const databases = databasesIn(this.#entries);
    const isReplicated = this.#isReplicated([]);
    const found = [...this.#entries].flatMap(([path, { kind }]) => {
      if (kind !== "file" || !mayBeDiagnostic(path) || isDatabaseFile(path, databases)) return [];
      if (!isReplicated(path) || (this.#synced.has(path) && !path.endsWith(".pid"))) return [];
      return exclusionOf(path, startOf(join(this.#config.dataDirectory, path)), hostname()) ?? [];
    });
    return [...new Map(found.map((each) => [each.glob, each])).values()];
  }

  /** A check that succeeds now, on a port that clients use if there is one. */
  async #health(ports: readonly Port[]): Promise<Observation["health"]> {
    const usable = ports.filter((port) => !isOfThisMachine(port));
    const port = usable.find(({ hasClients }) => hasClients) ?? usable[0];
    if (port === undefined) return undefined;
    const address = localAddress(port);
    const deadline = { clock: this.#deps.clock, ms: HEALTH_MS, what: "the health check" };
    const environment = { env: {}, cwd: undefined };
    for (const url of HEALTH_PATHS.map((path) => `http://${address}${path}`)) {
      const probe = healthProbe({ type: "Http", url }, environment);
      if ((await withDeadline(deadline, probe).catch(() => undefined))?.ok) return { http: url };
    }
    const host = address.replace(/:\d+$/, "").replaceAll(/[[\]]/g, "");
    const probe = healthProbe({ type: "Tcp", host, port: port.port }, environment);
    const answer = await withDeadline(deadline, probe).catch(() => undefined);
    return answer?.ok ? { tcp: address } : undefined;
  }
}

function socketsOf(pid: number): string[] {
  const targetOf = (name: string): string =>
    orElse(() => readlinkSync(`/proc/${pid}/fd/${name}`), "");
  return orElse(() => readdirSync(`/proc/${pid}/fd`), []).flatMap(
    (name) => /^socket:\[(\d+)]$/.exec(targetOf(name))?.[1] ?? [],
  );
}

function startOf(path: string): string {
  return orElse(() => {
    const [file, bytes] = [openSync(path, "r"), Buffer.alloc(START_BYTES)];
    try {
      return bytes.toString("latin1", 0, readSync(file, bytes));
    } finally {
      closeSync(file);
    }
  }, "");
}

/** For processes and files that may be gone. */
function orElse<T>(read: () => T, gone: T): T {
  try {
    return read();
  } catch {
    return gone;
  }
}
