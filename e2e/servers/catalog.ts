import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";

export type GoServerName = "minio" | "versitygw" | "fake-gcs-server";
export type ServerName = GoServerName | "azurite";

interface Recipe {
  /** The Go package of the server. */
  readonly package: string;
  /** The version of its module. A binary with another version is rebuilt. */
  readonly version: string;
  /** Build tags that leave out what the tests don't need. */
  readonly tags?: string;
  /** Its package in conda-forge, for the server that takes longest to build. */
  readonly installed?: string;
}

/** The servers of the tests. MinIO has the AGPL licence, so it must never be shipped. */
export const catalog: Readonly<Record<GoServerName, Recipe>> = {
  minio: {
    package: "github.com/minio/minio",
    version: "v0.0.0-20260212201848-7aac2a2c5b7c",
    installed: "minio-server=2025.01.20",
  },
  versitygw: { package: "github.com/versity/versitygw/cmd/versitygw", version: "v1.8.0" },
  "fake-gcs-server": {
    package: "github.com/fsouza/fake-gcs-server",
    version: "v1.56.1",
    // Leaves out gRPC's support for Envoy (xDS), which has 142 packages.
    tags: "disable_grpc_modules",
  },
};

/** From npm. It has 230 MB, so it is no dependency of the repository. */
export const AZURITE_VERSION = "3.37.0";

export const goServerNames: readonly GoServerName[] = ["versitygw", "fake-gcs-server", "minio"];
export const serverNames: readonly ServerName[] = [...goServerNames, "azurite"];

/** The binaries take minutes to build, so they are kept outside of the repository. */
export function cacheFolder(): string {
  return process.env["METAMASTER_CACHE"] ?? join(homedir(), ".cache", "metamaster-servers");
}

export function binaryPath(name: ServerName): string {
  if (name !== "azurite") return join(cacheFolder(), name);
  return join(azuriteFolder(), "node_modules/.bin/azurite-blob");
}

export function azuriteFolder(): string {
  return join(cacheFolder(), `azurite-${AZURITE_VERSION}`);
}

/** Throws if the server is not installed. */
export function requireServer(name: ServerName): void {
  if (existsSync(binaryPath(name))) return;
  throw new Error(`${name} is not at ${binaryPath(name)}: run "make test-tools" (it needs Go)`);
}
