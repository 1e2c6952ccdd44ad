import { Bench, type BenchOptions } from "./harness.ts";
import type { ModelDatabase } from "./model-database.ts";

/** The bench of the running test. Each test opens one, and its file closes it in `afterEach`. */
export let bench: Bench;

/** An empty data directory. The shipper doesn't run yet. */
export async function openBench(options: BenchOptions = {}): Promise<void> {
  bench = await Bench.open(options);
}

/** A data directory with an empty database. The shipper doesn't run yet. */
export async function openDatabase(options: BenchOptions = {}): Promise<ModelDatabase> {
  await openBench(options);
  return await bench.create();
}

/** An empty database with a running shipper. */
export async function startShipping(options: BenchOptions = {}): Promise<ModelDatabase> {
  const database = await openDatabase(options);
  bench.start();
  return database;
}

/** A running shipper after its first barrier, with one batch of `rows` in the log. */
export async function afterBarrier(rows = 0, options: BenchOptions = {}): Promise<ModelDatabase> {
  const database = await startShipping(options);
  if (rows > 0) await database.put(rows);
  await bench.barrier();
  return database;
}
