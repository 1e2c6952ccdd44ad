import type { Member } from "../../src/member/member.ts";
import { LogChecker } from "../checks/log-checker.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import { localPath, checkDisk } from "../checks/disk-checker.ts";
import { bytesOf, type ReplicatedFiles } from "../checks/reference-file-set.ts";
import type { Disk, FileNode } from "../environment/disk.ts";
import { Violation } from "../checks/violation.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";

interface Flip {
  readonly path: string;
  readonly file: FileNode;
  readonly offset: number;
}

/**
 * Bytes of tables that flipped at rest on one disk. Neither the file's size nor its modification
 * time shows it.
 */
export class DiskDamage {
  readonly #disk: Disk;
  readonly #layout: Layout;
  #flips: Flip[] = [];

  constructor(disk: Disk, layout: Layout) {
    this.#disk = disk;
    this.#layout = layout;
  }

  /**
   * Flips a byte of a database's table that the bucket has intact. Returns its path. A primary
   * can't tell damage of an extra file from a change by its master.
   */
  flip(files: ReplicatedFiles, random: SeededRandom): string | undefined {
    const tables = [...files].filter(
      ([name, file]) => file.kind === "object" && file.size > 0 && !name.startsWith("@extra/"),
    );
    if (tables.length === 0) return undefined;
    const [name, file] = random.pick(tables);
    const path = localPath(this.#layout, name);
    if (!this.#disk.exists(path)) return undefined;
    const node = this.#disk.file(path);
    if (Buffer.compare(node.data.view(), bytesOf(file)) !== 0) return undefined;
    const flip = { path, file: node, offset: random.between(0, node.data.size - 1) };
    toggle(flip);
    this.#flips.push(flip);
    return path;
  }

  /** The damaged files that are still in use. */
  get paths(): readonly string[] {
    const disk = this.#disk;
    return this.#flips.flatMap(({ path, file }) =>
      disk.exists(path) && disk.file(path) === file ? [path] : [],
    );
  }

  /** Does something as if the disk were intact. */
  hidden<T>(work: () => T): T {
    this.#flips.forEach(toggle);
    try {
      return work();
    } finally {
      this.#flips.forEach(toggle);
    }
  }

  /**
   * Called when a master opens the databases. The member must not open tables that it knows to be
   * damaged. It may have had no time to find other damage, so this takes it back.
   */
  opened(who: string, known: readonly string[], report: (error: unknown) => void): void {
    const path = this.paths.find((each) => known.includes(each));
    if (path !== undefined) {
      report(
        new Violation("DamageIsRepaired", `${who} opens ${path}, which it knows to be damaged`),
      );
    }
    this.#flips.forEach(toggle);
    this.#flips = [];
  }
}

function toggle({ file, offset }: Flip): void {
  const bytes = file.data.view();
  bytes[offset] = (bytes[offset] ?? 0) ^ 1;
}

/** What the checks for the scenario `Damage` use of a machine. */
interface DamagedMachine {
  readonly name: string;
  readonly disk: Disk;
  readonly layout: Layout;
  readonly member: Member | undefined;
  beforeOpen: (() => boolean) | undefined;
  recoverableRows(): number;
}

export function differsFromLog(machine: DamagedMachine, logChecker: LogChecker): boolean {
  const { disk, layout, name: who, member } = machine;
  const { position, role } = member?.status ?? {};
  if (position === undefined) return false;
  try {
    const { slot } = position;
    const how = role?.role === "Standby" ? "Followed" : "Ahead";
    checkDisk({ disk, layout, who, files: logChecker.filesAt(slot), slot, how });
    machine.recoverableRows();
    return false;
  } catch (error) {
    if (error instanceof Violation) return true;
    throw error;
  }
}

/** Runs `beforeOpen` once. True if the master then finds fewer rows, or can't open. */
export function losesRowsAtOpen(machine: DamagedMachine): boolean {
  const damage = machine.beforeOpen;
  if (damage === undefined) return false;
  const rows = machine.recoverableRows();
  if (!damage()) return false;
  machine.beforeOpen = undefined;
  try {
    return machine.recoverableRows() < rows;
  } catch {
    return true;
  }
}
