import { describe, expect, test } from "@jest/globals";
import { JumpingClock } from "../../../base/testing/test-clock.ts";
import type { ExtraFileListing } from "../../disk/files/extra-files.ts";
import type { FileStat } from "../../../base/file-system.ts";
import { BusyFiles } from "./busy-files.ts";
import { takeCut, type CutDatabase, type ManifestStat, type WalSizes } from "./cut.ts";

const signal = new AbortController().signal;

/** Files that the test changes during a cut. */
function busyFiles(stat: (path: string) => Promise<FileStat | undefined> = async () => undefined) {
  return new BusyFiles({ stat });
}

/** Records the measurements, and lets the master change files during each one. */
class Database implements CutDatabase {
  readonly #name: string;
  readonly #looks: string[];
  manifest: ManifestStat = { name: "MANIFEST-000001", size: 10, inode: 1n };
  onWals: () => void = () => undefined;

  constructor(name: string, looks: string[]) {
    this.#name = name;
    this.#looks = looks;
  }

  async manifestStat(): Promise<ManifestStat> {
    this.#looks.push(`${this.#name}:manifest`);
    return this.manifest;
  }

  async walSizes(): Promise<WalSizes> {
    this.#looks.push(`${this.#name}:wals`);
    this.onWals();
    return [];
  }
}

function listing(size: number): ExtraFileListing {
  const stat = {
    size,
    modifiedNs: 1n,
    inode: 1n,
    device: 1n,
    links: 1,
    permissions: 0o644,
    owner: { uid: 0, gid: 0 },
    kind: "file" as const,
  };
  return [{ path: "kv", local: "/kv", stat }];
}

describe("a cut", () => {
  test("measures MANIFESTs, the WALs from the last database to the first, and MANIFESTs again", async () => {
    const looks: string[] = [];
    const databases = [new Database("a", looks), new Database("b", looks)];
    await takeCut(
      { extraFiles: async () => [], busy: busyFiles(), databases },
      new JumpingClock(),
      signal,
    );
    expect(looks).toEqual([
      "a:manifest",
      "b:manifest",
      "b:wals",
      "a:wals",
      "a:manifest",
      "b:manifest",
    ]);
  });

  test.each<[string, (database: Database) => void]>([
    ["grows", (database) => (database.manifest = { ...database.manifest, size: 11 })],
    [
      "rolls over",
      (database) => (database.manifest = { ...database.manifest, name: "MANIFEST-000009" }),
    ],
    ["is replaced", (database) => (database.manifest = { ...database.manifest, inode: 2n })],
  ])("is taken again if a MANIFEST %s while WALs are measured", async (_, change) => {
    const looks: string[] = [];
    const database = new Database("a", looks);
    let first = true;
    database.onWals = () => {
      if (first) change(database);
      first = false;
    };
    const cut = await takeCut(
      { extraFiles: async () => [], busy: busyFiles(), databases: [database] },
      new JumpingClock(),
      signal,
    );
    expect(looks.filter((look) => look === "a:wals")).toHaveLength(2);
    expect(cut.databases[0]?.manifest).toEqual(database.manifest);
  });

  test("is taken again if an extra file changes while WALs are measured", async () => {
    const listings = [listing(1), listing(2), listing(2), listing(2)];
    const cut = await takeCut(
      { extraFiles: async () => listings.shift() ?? [], busy: busyFiles(), databases: [] },
      new JumpingClock(),
      signal,
    );
    expect(cut.extraFiles[0]?.stat.size).toBe(2);
    expect(listings).toHaveLength(0);
  });

  test("gives up, with a reason, what never comes to rest", async () => {
    const database = new Database("a", []);
    database.onWals = () =>
      (database.manifest = { ...database.manifest, size: database.manifest.size + 1 });
    await expect(
      takeCut(
        { extraFiles: async () => [], busy: busyFiles(), databases: [database] },
        new JumpingClock(),
        signal,
      ),
    ).rejects.toMatchObject({ code: "CutUnsettled", kind: "transient" });
  });
});
