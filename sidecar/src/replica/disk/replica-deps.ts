import { KnownDamage } from "./known-damage.ts";
import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import type { LogReader } from "../../log/log-types.ts";
import type { ParsedManifests } from "./database/parsed-manifests.ts";
import type { FileSetLayout } from "./files/file-set-layout.ts";
import type { LocalFolders } from "./files/local-folders.ts";
import type { Progress } from "./progress.ts";
import type { FetchConfig } from "./table-fetch.ts";

/** Identifies this process in the log and in the local state. */
export interface RunIdentity {
  readonly member: string;
  readonly nonce: string;
  /** The current boot of the machine. */
  readonly bootId: string;
}

/** What every part of replica/ needs. */
export interface ReplicaDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  /** Must retry transient errors. */
  readonly bucket: Bucket;
  readonly reader: LogReader;
  readonly logger: Logger;
  readonly progress: Progress;
  readonly layout: FileSetLayout;
  readonly folders: LocalFolders;
  readonly fetch: FetchConfig;
  readonly damage: KnownDamage;
  readonly manifests: ParsedManifests;
}
