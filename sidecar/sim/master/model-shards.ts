import { Violation } from "../checks/violation.ts";
import type { Disk } from "../environment/disk.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { DatabaseConfig } from "./database-config.ts";
import type { Step } from "./model-files.ts";
import { SimulatedRocksDb } from "./simulated-rocksdb.ts";

export interface ModelShardsDeps {
  readonly disk: Disk;
  readonly random: SeededRandom;
  readonly who: string;
  /** Stores and syncs a value in the main database. */
  readonly note: (value: string) => Step;
}

interface Shard {
  readonly name: string;
  readonly database: SimulatedRocksDb;
  rows: number;
}

/**
 * Databases that come and go. The master writes to the current one and to the main database in
 * turn, so no order of the two describes its writes: only a cut of one instant has both right.
 */
export class ModelShards {
  readonly #directory: string;
  readonly #config: DatabaseConfig;
  readonly #deps: ModelShardsDeps;
  #current: Shard | undefined;
  #opening: Step | undefined;
  /** The inode of the LOCK that the master holds. */
  lock: bigint | undefined;

  constructor(directory: string, like: DatabaseConfig, deps: ModelShardsDeps) {
    this.#directory = directory;
    this.#config = { ...like, walStyle: "Plain", twoPhase: false };
    this.#deps = deps;
  }

  /** `noted`: the last value of `note`. The shard has that many rows, or one more. */
  check(noted: string): void {
    const { disk, who } = this.#deps;
    const [name = "", count = ""] = noted.split(" ");
    if (name === "") return;
    const shard = this.#shard(name);
    if (disk.exists(`${shard.database.config.path}/CURRENT`)) this.#opening = this.#begin(shard);
    shard.rows = shard.database.contents().size;
    if (this.#opening === undefined || ![0, 1].includes(shard.rows - Number(count))) {
      const found = this.#opening === undefined ? "is missing" : `has ${shard.rows} rows`;
      throw new Violation("CutIsOneInstant", `${who}: shard ${name} ${found}, not ${count}`);
    }
    this.#current = shard;
  }

  /** After `check`. Removes the shards that a crash has left. */
  *open(): Step {
    const { disk } = this.#deps;
    disk.makeDirectory(this.#directory);
    if (this.#opening !== undefined) yield* this.#opening;
    for (const { name } of disk.list(this.#directory)) {
      if (name !== this.#current?.name) yield* this.#remove(name);
    }
  }

  *job(isKept = false): Step {
    const { random, note } = this.#deps;
    const shard = this.#current ?? (yield* this.#create());
    for (let count = random.between(1, 6); count > 0; count--) {
      yield* note(`${shard.name} ${shard.rows}`);
      yield;
      yield* shard.database.put([{ family: 0, key: `row-${++shard.rows}`, value: "x" }]);
      shard.database.syncWal();
      yield;
    }
    if (random.chance(0.3)) yield* shard.database.flush();
    if (random.chance(0.3) && !isKept) yield* this.#drop(shard);
  }

  /** Removes the current shard, and writes to a new one. */
  *replace(isKept = false): Step {
    if (this.#current !== undefined) yield* this.#drop(this.#current);
    yield* this.job(isKept);
  }

  *#drop(shard: Shard): Step {
    yield* this.#deps.note("");
    this.#current = undefined;
    this.lock = undefined;
    yield* this.#remove(shard.name);
  }

  *#create(): Generator<void, Shard, void> {
    const { disk, random } = this.#deps;
    // Names come back, for other databases.
    const shard = this.#shard(String(random.between(1, 3)));
    yield* this.#begin(shard);
    const { path } = shard.database.config;
    for (const each of [path, this.#directory, this.#directory.replace(/\/[^/]*$/, "")]) {
      disk.syncDirectory(each);
    }
    this.#current = shard;
    return shard;
  }

  /** Takes the LOCK and recovers. */
  #begin({ database }: Shard): Step {
    const opening = database.open(() => undefined);
    opening.next();
    this.lock = this.#deps.disk.stat(`${database.config.path}/LOCK`)?.inode;
    return opening;
  }

  #shard(name: string): Shard {
    const { disk, random, who } = this.#deps;
    const path = `${this.#directory}/${name}`;
    const config = { ...this.#config, path, walPath: path };
    return { name, rows: 0, database: new SimulatedRocksDb(config, disk, random, who) };
  }

  /** File by file, as `DestroyDB` does. */
  *#remove(name: string): Step {
    const { disk, random } = this.#deps;
    const path = `${this.#directory}/${name}`;
    const names = disk.list(path).flatMap((each) => (each.name === "LOCK" ? [] : [each.name]));
    while (names.length > 0) {
      disk.unlink(`${path}/${names.splice(random.between(0, names.length - 1), 1).join()}`);
      if (random.chance(0.3)) yield;
    }
    disk.removeTree(path);
    disk.syncDirectory(this.#directory);
  }
}
