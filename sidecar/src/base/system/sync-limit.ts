import pLimit from "p-limit";

/** The default size of libuv's thread pool, which runs all of Node's file calls and compression. */
const POOL_THREADS = 4;

/** Two threads stay free: one for reads, and one for the synced write of the tail. */
const syncs = pLimit(POOL_THREADS - 2);

/**
 * Runs `sync`, a call of fsync or fdatasync, but never on the last free thread of the pool.
 *
 * A disk can stop completing syncs while the master still writes to the page cache. If syncs then
 * took all threads, the primary could no longer read those writes, ship them, or renew its lease.
 */
export function limitSync(sync: () => Promise<void>): Promise<void> {
  return syncs(sync);
}
