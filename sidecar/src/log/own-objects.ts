import type { Bucket, ListOptions, ListPage } from "../bucket/bucket.ts";
import { isKeySegment } from "../bucket/keys.ts";
import { WrappedBucket } from "../bucket/wrapped-bucket.ts";
import {
  CLUSTER_KEY,
  END_HINT_KEY,
  LOG_PREFIX,
  MEMBER_PREFIX,
  SEGMENT_PREFIX,
  SNAPSHOT_PREFIX,
  STANDBY_PREFIX,
  TABLE_PREFIX,
} from "./format/entry.ts";
import type { Strays } from "./strays.ts";

const PROBE_PREFIX = "probe/";

const ENTRY_NAME = /^log\/([0-9]{20})$/;
const SNAPSHOT_NAME = /^snapshots\/([0-9]{20})\.json$/;

/**
 * The keys that MetaMaster creates, by folder. All other objects are foreign and stay. So do those
 * of another cluster whose prefix is inside this one, even inside one of these folders.
 */
const NAMES: Readonly<Record<string, RegExp>> = {
  [SNAPSHOT_PREFIX]: SNAPSHOT_NAME,
  [SEGMENT_PREFIX]: /^segments\/[0-9]{20}$/,
  [TABLE_PREFIX]: /^tables\/([0-9]+|staged)\/[^/]+\/[^/]+-[0-9a-f]{64}$/,
  [STANDBY_PREFIX]: /^standbys\/[0-9]{20}\/(?!cluster\.json$)[^/]+$/,
  [MEMBER_PREFIX]: /^members\/[^/]+\.status$/,
  [PROBE_PREFIX]: /^probe\/[0-9a-f]{24}\/.+$/,
  [LOG_PREFIX]: ENTRY_NAME,
};

/** Whether MetaMaster could have created an object with this key below a cluster's prefix. */
export function isOurs(key: string): boolean {
  if (key === CLUSTER_KEY || key === END_HINT_KEY) return true;
  if (key.startsWith(LOG_PREFIX) || key.startsWith(SNAPSHOT_PREFIX)) {
    return slotIn(key) !== undefined;
  }
  // The bucket's methods reject keys with other characters, so we could never delete such an
  // object.
  return Object.values(NAMES).some((name) => name.test(key)) && key.split("/").every(isKeySegment);
}

/**
 * Parses the slot from the key of an entry or a snapshot. Undefined for other keys, and for slots
 * above 2^53 - 1.
 */
export function slotIn(key: string): number | undefined {
  const slot = Number((ENTRY_NAME.exec(key) ?? SNAPSHOT_NAME.exec(key))?.[1]);
  return Number.isSafeInteger(slot) ? slot : undefined;
}

/**
 * Returns the `startAfter` with which a listing continues after `key`. In `log/` and `snapshots/`
 * it skips the foreign names before the first and after the last possible slot, because there may
 * be millions, and a failover waits for these listings.
 */
function continueAfter(key: string): string {
  const folder = [LOG_PREFIX, SNAPSHOT_PREFIX].find((prefix) => key.startsWith(prefix));
  if (folder === undefined) return key;
  // "0" follows "/", so this sorts after the whole folder.
  if (key >= `${folder}0001`) return `${folder.slice(0, -1)}0`;
  const beforeFirst = folder + "0".repeat(19);
  return key < beforeFirst ? beforeFirst : key;
}

/**
 * A bucket whose listings hold only names that MetaMaster uses. Access logs, folder markers and
 * files that a person left below the prefix must not look like log entries or snapshots.
 */
export class OwnObjects extends WrappedBucket {
  readonly #strays: Strays;

  constructor(inner: Bucket, strays: Strays) {
    super(inner, (_info, call, work) => work(call));
    this.#strays = strays;
  }

  /**
   * Lists a page of the objects with names that MetaMaster uses, and reports the others as strays.
   * It skips pages that have only foreign objects, so an empty page means that none of ours
   * follows.
   */
  override async list(prefix: string, call: ListOptions): Promise<ListPage> {
    let { startAfter, limit } = call;
    for (;;) {
      const page = await super.list(prefix, { ...call, startAfter, limit });
      const own = page.objects.filter(({ key }) => isOurs(key));
      if (own.length < page.objects.length) {
        for (const { key } of page.objects) {
          if (!isOurs(key)) this.#strays.report(key, "MetaMaster creates no object of this name.");
        }
      }

      const last = page.objects.at(-1)?.key;
      startAfter = last === undefined ? undefined : continueAfter(last);
      const more = page.more && startAfter?.startsWith(prefix) !== false;
      if (own.length > 0 || !more || startAfter === undefined) {
        const objects = own.slice(0, call.limit);
        return { objects, more: more || objects.length < own.length };
      }
      // The caller wanted few objects, but there may be thousands of foreign ones before them.
      limit = undefined;
    }
  }
}
