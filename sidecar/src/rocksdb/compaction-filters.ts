/**
 * Decides which compaction filters a failover must not undo.
 *
 * A filter removes or changes rows without a WAL record. If its compaction is lost, those rows come
 * back. That is harmless only if the master's reads had hidden them already.
 */
import type { FilteredFamily } from "./options-file.ts";

const MYROCKS_FILTER = "Rdb_compact_filter_factory";

/** The filters that remove only what reads already hide, by their names in the OPTIONS file. */
const HARMLESS_FILTERS: readonly string[] = [
  // Kvrocks (src/storage/compact_filter.cc): expired keys, the parts and index entries of keys that
  // are expired or deleted, and messages that are only read from the WAL, by its own replicas.
  "MetadataFilterFactory",
  "SubKeyFilterFactory",
  "SearchFilterFactory",
  "IndexFilterFactory",
  "PubSubFilterFactory",
  "PropagateFilterFactory",
  // MyRocks (storage/rocksdb/rdb_compact_filter.h): the rows of dropped indexes, and expired rows,
  // which reads skip by default (`rocksdb_enable_ttl_read_filtering`).
  MYROCKS_FILTER,
];

/** How the filters of a column family affect which of its edits are dependent. */
export interface FilterEffect {
  /** The filters whose removals a client could notice. */
  readonly visible: readonly string[];
  /** A later merge may build on a row that a filter has removed, even if that filter is harmless. */
  readonly affectsMerges: boolean;
  /** One of `visible` comes from a factory, which may also apply it in a flush. */
  readonly mayFilterFlushes: boolean;
}

/** Returns the effect of a column family's filters. `declared` is the setting `harmlessFilters`. */
export function filterEffectOf(family: FilteredFamily, declared: readonly string[]): FilterEffect {
  const visible = family.filters.filter(
    ({ name }) => !HARMLESS_FILTERS.includes(name) && !declared.includes(name),
  );
  return {
    visible: visible.map(({ name }) => name),
    affectsMerges: family.hasMergeOperator && !isMyRocksDictionary(family),
    mayFilterFlushes: visible.some(({ isFactory }) => isFactory),
  };
}

/**
 * Returns whether this is the column family in which MyRocks keeps its dictionary. It has a merge
 * operator, but the filter removes nothing there: no index may be stored in it (ha_rocksdb.cc,
 * `create_cfs`), and its rows never expire (rdb_compact_filter.h, `get_ttl_duration_and_offset`).
 */
function isMyRocksDictionary({ name, filters }: FilteredFamily): boolean {
  return name === "__system__" && filters.every((filter) => filter.name === MYROCKS_FILTER);
}
