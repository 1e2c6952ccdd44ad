import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { readProcFile } from "../../base/system/proc-file.ts";
import { mounts } from "../../runtime/proc/mounts.ts";
import { survey } from "./survey.ts";
import { isWithin } from "../../base/glob.ts";

/** The directories that get new file systems, which show only the new namespaces. */
const OWN = ["/proc", "/sys", "/dev"];
const DEVICES = ["null", "zero", "full", "random", "urandom"];
const COPIED_BYTES_MAX = 1 << 20;
/** IFF_UP and IFF_LOOPBACK. */
const LOOPBACK_UP = "0x9";

/** A directory of the machine, and a descriptor of the upper layer that receives its changes. */
interface Overlay {
  readonly directory: string;
  readonly upper: number;
}

/**
 * A root file system that looks like the machine's but changes nothing on it: overlays keep all
 * writes in memory. A socket can't be reached through an overlay, so no client in here reaches the
 * real master. A directory that can't have an overlay stays empty.
 *
 * Use it only in new mount, network and PID namespaces.
 *
 * Replacing paths in the master's command would not be enough, because its configuration files may
 * name the real data directory too.
 */
export class PrivateRoot {
  /** The files and directories that could not be mirrored, and so are missing or empty. */
  readonly hidden: string[] = [];
  readonly #stage: string;
  readonly #root: string;
  readonly #mounts = [...new Set(mounts().map(({ point }) => point))];
  /** True in the initial user namespace. Only there may an overlay hide mounts below it. */
  readonly #isPrivileged = /^\s*0\s+0\s+4294967295\s*$/.test(readProcFile("/proc/self/uid_map"));
  readonly #overlays: Overlay[] = [];
  /** The versions of the files that `enter` itself has copied into an overlay. */
  #mirrored: ReadonlyMap<string, string> = new Map();

  /** Prepares a root that `enter` will build in `stage`, which must be an empty directory. */
  constructor(stage: string) {
    this.#stage = stage;
    this.#root = join(stage, "root");
  }

  /**
   * Builds the private root and moves this process into it, with `copy` mounted at `dataDirectory`.
   * Also brings the loopback interface up. Throws if a step fails.
   */
  enter(copy: string, dataDirectory: string): void {
    const cwd = process.cwd();
    const root = this.#root;
    run("mount", ["-t", "tmpfs", "tmpfs", this.#stage]);
    fs.mkdirSync(root);
    run("mount", ["-t", "tmpfs", "-o", "mode=755", "tmpfs", root]);

    this.#mirror("/");
    this.#mountOwn();
    fs.mkdirSync(join(root, dataDirectory), { recursive: true });
    run("mount", ["--bind", copy, join(root, dataDirectory)]);

    // Small images have no `ip`, and only root may write to this file.
    if (this.#isPrivileged) fs.writeFileSync(join(root, "sys/class/net/lo/flags"), LOOPBACK_UP);
    else run("ip", ["link", "set", "lo", "up"]);

    fs.mkdirSync(join(root, "dev/.old"));
    run("pivot_root", [root, join(root, "dev/.old")]);
    process.chdir("/");
    run("umount", ["--lazy", "/dev/.old"]);
    process.chdir(cwd);
    this.#mirrored = new Map(this.#upperFiles());
  }

  /** Returns the files that were created or changed since `enter`, except in the data directory. */
  writtenFiles(): string[] {
    return this.#upperFiles().flatMap(([path, version]) =>
      this.#mirrored.get(path) === version ? [] : [path],
    );
  }

  /** Lists the regular files in the upper layers of all overlays, where their writes end up. */
  #upperFiles(): (readonly [path: string, version: string])[] {
    return this.#overlays.flatMap(({ directory, upper }) =>
      [...survey(`/proc/self/fd/${upper}`)]
        .filter(([, { kind }]) => kind === "file")
        .map(([path, { version }]) => [join(directory, path), version] as const),
    );
  }

  /**
   * Makes a path of the machine and the mounts below it appear in the private root, using overlays
   * for directories. Adds a path to `hidden` if that fails.
   */
  #mirror(path: string): void {
    if (OWN.some((own) => isWithin(own, path))) return;
    const target = join(this.#root, path);
    const below = this.#mounts.filter((each) => each !== path && isWithin(path, each));
    try {
      const stat = fs.lstatSync(path);
      if (stat.isSymbolicLink()) fs.symlinkSync(fs.readlinkSync(path), target);
      if (stat.isFile()) mirrorFile(path, target, stat.size);
      if (!stat.isDirectory()) return;
      fs.mkdirSync(target, { recursive: true });
      if (below.length > 0 && !this.#isPrivileged) {
        for (const name of fs.readdirSync(path)) this.#mirror(join(path, name));
        return;
      }
      this.#overlay(path, target, stat);
    } catch {
      this.hidden.push(path);
    }

    for (const mount of below) {
      if (!below.some((each) => each !== mount && isWithin(each, mount))) this.#mirror(mount);
    }
  }

  /**
   * Mounts an overlay of `directory` at `target` that keeps its writes in memory, and records it.
   */
  #overlay(directory: string, target: string, { mode, uid, gid }: fs.Stats): void {
    const layer = fs.mkdtempSync(join(this.#stage, "layer"));
    for (const name of ["upper", "work"]) fs.mkdirSync(join(layer, name));
    const upper = fs.openSync(join(layer, "upper"), "r");
    fs.fchmodSync(upper, mode);
    if (this.#isPrivileged) fs.fchownSync(upper, uid, gid);

    // No path is part of the options, because it may have a comma or a colon.
    const lower = fs.openSync(directory, "r");
    const layers = "lowerdir=/proc/self/fd/3,upperdir=upper,workdir=work";
    const options = this.#isPrivileged ? layers : `${layers},userxattr`;
    try {
      run("mount", ["-t", "overlay", "-o", options, "overlay", target], { cwd: layer, lower });
    } finally {
      fs.closeSync(lower);
    }
    this.#overlays.push({ directory, upper });
  }

  /** Mounts a new /proc, a new /sys and a minimal /dev in the private root. */
  #mountOwn(): void {
    const at = (path: string): string => join(this.#root, path);
    for (const [type, path] of Object.entries({ proc: "proc", sysfs: "sys", tmpfs: "dev" })) {
      fs.mkdirSync(at(path), { recursive: true });
      run("mount", ["-t", type, type, at(path)]);
    }

    // Clear the sticky bit, with which the kernel would protect the devices of other users.
    fs.chmodSync(at("dev"), 0o755);
    for (const name of DEVICES) {
      fs.writeFileSync(at(`dev/${name}`), "");
      run("mount", ["--bind", `/dev/${name}`, at(`dev/${name}`)]);
    }

    fs.mkdirSync(at("dev/shm"));
    fs.chmodSync(at("dev/shm"), 0o1777);
    fs.symlinkSync("/proc/self/fd", at("dev/fd"));
    for (const [number, name] of ["stdin", "stdout", "stderr"].entries()) {
      fs.symlinkSync(`/proc/self/fd/${number}`, at(`dev/${name}`));
    }
  }
}

/**
 * Copies a file of up to 1 MiB to `target`, and mounts a larger one there read-only. A small file
 * may be a pid file, which the master must be able to write.
 */
function mirrorFile(path: string, target: string, bytes: number): void {
  if (bytes <= COPIED_BYTES_MAX) return fs.copyFileSync(path, target);
  fs.writeFileSync(target, "");
  run("mount", ["--bind", "-o", "ro", path, target]);
}

/** Returns the IP addresses of this machine, except those of the loopback interface. */
export function machineAddresses(): string[] {
  return Object.values(networkInterfaces())
    .flatMap((each) => each ?? [])
    .flatMap(({ address, internal }) => (internal ? [] : [address]));
}

/**
 * Adds IP addresses to the loopback interface, so that an isolated master can listen on the
 * machine's address. Ignores errors such as a missing `ip`, because that master then fails
 * visibly.
 */
export function addToLoopback(addresses: readonly string[]): void {
  const input = addresses.map((address) => `address add ${address} dev lo\n`).join("");
  spawnSync("ip", ["-force", "-batch", "-"], { input, env: toolEnvironment() });
}

/** Returns an environment that has only PATH, extended by the `sbin` directories. */
function toolEnvironment(): NodeJS.ProcessEnv {
  return { PATH: `${process.env["PATH"] ?? "/usr/bin:/bin"}:/usr/sbin:/sbin` };
}

/**
 * Runs a system tool synchronously, and throws its stderr if it fails. The tool inherits `lower` as
 * file descriptor 3.
 */
function run(
  tool: string,
  args: readonly string[],
  { cwd, lower }: { readonly cwd?: string; readonly lower?: number } = {},
): void {
  const { status, stderr, error } = spawnSync(tool, args, {
    cwd,
    env: toolEnvironment(),
    stdio: ["ignore", "ignore", "pipe", lower ?? "ignore"],
    encoding: "utf8",
  });
  if (status !== 0) throw new Error(error?.message ?? stderr.trim());
}
