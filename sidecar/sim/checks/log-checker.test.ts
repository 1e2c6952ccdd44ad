import { describe, expect, test } from "@jest/globals";
import { sha256Hex } from "../../src/base/sha256.ts";
import { encodeEntry } from "../../src/log/format/entry-codec.ts";
import { logKey, type EntryHeader, type Operation } from "../../src/log/format/entry.ts";
import { inlineCompression } from "../environment/sim-compression.ts";
import { bytesOf } from "./reference-file-set.ts";
import { LogChecker } from "./log-checker.ts";
import { ObjectStore, type StoreView } from "../environment/object-store.ts";
import { Trace } from "../trace.ts";
import { Violation } from "./violation.ts";

const source = (text: string) => ({ size: text.length, read: async () => Buffer.from(text) });

const cluster = "00112233445566778899aabbccddeeff";
const nonce = "0123456789abcdef0123456789abcdef";

class Setup {
  readonly violations: string[] = [];
  readonly store: ObjectStore = new ObjectStore((change) => this.logChecker.changed(change));
  readonly logChecker: LogChecker = new LogChecker({
    store: this.store,
    trace: new Trace(() => 0),
    report: (error) =>
      this.violations.push(error instanceof Violation ? error.invariant : String(error)),
    nowMs: () => this.nowMs,
    graceMs: 1000,
    windowMs: 0,
  });
  nowMs = 0;
  readonly view: StoreView = this.store.as("x");
  #chain = "";

  async put(header: Partial<EntryHeader>, operations: readonly Operation[] = []): Promise<void> {
    const slot = header.slot ?? this.logChecker.lastSlot + 1;
    const full: EntryHeader = {
      version: 1,
      cluster,
      slot,
      epoch: 1,
      kind: slot === 0 ? "claim" : "wal",
      previous: this.#chain,
      writer: { member: "x", nonce },
      wallTimeMs: 1,
      more: false,
      sequences: [],
      ...header,
    };
    const { bytes } = await encodeEntry({ header: full, operations }, inlineCompression);
    await this.view.putIfAbsent(logKey(slot), bytes);
    await new Promise((resolve) => setImmediate(resolve));
    if (this.logChecker.lastSlot === slot) this.#chain = sha256Hex(bytes);
  }

  text(file: string): string {
    const found = this.logChecker.filesAt(this.logChecker.lastSlot).get(file);
    return found === undefined ? "(none)" : Buffer.from(bytesOf(found)).toString();
  }
}

function append(file: string, offset: number, text: string): Operation {
  return { type: "append", file, offset, bytes: Buffer.from(text) };
}

describe("the log checker", () => {
  test("applies entries; a group takes effect with its last entry, or never if a claim comes first", async () => {
    const setup = new Setup();
    await setup.put({});
    await setup.put({}, [append("db/000001.log", 0, "ab")]);
    await setup.put({ more: true }, [append("db/000001.log", 2, "cd")]);
    expect(setup.text("db/000001.log")).toBe("ab");
    await setup.put({}, [append("db/000001.log", 4, "ef")]);
    expect(setup.text("db/000001.log")).toBe("abcdef");
    await setup.put({ more: true }, [append("db/000001.log", 6, "gh")]);
    await setup.put({ kind: "claim", epoch: 2 });
    await setup.put({ epoch: 2 }, [append("db/000001.log", 6, "GH")]);
    expect(setup.text("db/000001.log")).toBe("abcdefGH");
    expect(setup.violations).toEqual([]);
  });

  test.each<[string, string, (setup: Setup) => Promise<void>]>([
    ["a skipped slot", "LogIsOneChain", (setup) => setup.put({ slot: 2 })],
    ["a wrong predecessor", "LogIsOneChain", (setup) => setup.put({ previous: "0".repeat(64) })],
    ["an epoch without a claim", "LogIsOneChain", (setup) => setup.put({ epoch: 2 })],
    ["an epoch claimed twice", "LogIsOneChain", (setup) => setup.put({ kind: "claim", epoch: 1 })],
    [
      "another writer",
      "LogIsOneChain",
      (setup) => setup.put({ writer: { member: "y", nonce: "f".repeat(32) } }),
    ],
    ["another cluster", "LogIsOneChain", (setup) => setup.put({ cluster: "f".repeat(32) })],
    [
      "an append behind the end of a file",
      "LogReplays",
      (setup) => setup.put({}, [append("db/000001.log", 5, "x")]),
    ],
    [
      "a reference to a table that does not exist",
      "LogReplays",
      (setup) =>
        setup.put({}, [
          {
            type: "table",
            file: "db/000002.sst",
            permissions: 0o644,
            size: 3,
            sha256: "a".repeat(64),
            key: "tables/1/db/2",
          },
        ]),
    ],
    [
      "the deletion of an object that was not trimmed",
      "OnlyTrimmedIsDeleted",
      async (setup) => {
        await setup.view.put("tables/1/db/2", { size: 1, read: async () => Buffer.from("x") });
        await setup.view.delete("tables/1/db/2");
      },
    ],
    [
      "the deletion of an answer to the newest handover",
      "OnlyTrimmedIsDeleted",
      async (setup) => {
        await setup.view.put(`standbys/${"7".padStart(20, "0")}/b`, source(""));
        await setup.view.delete(`standbys/${"7".padStart(20, "0")}/b`);
      },
    ],
    ["the deletion of a claim", "ClaimsAreKept", (setup) => setup.view.delete(logKey(0))],
    [
      "a replaced object",
      "ObjectsAreImmutable",
      async (setup) => {
        await setup.view.put("tables/1/db/2", source("one"));
        await setup.view.put("tables/1/db/2", source("two"));
      },
    ],
  ])("finds %s", async (_name, invariant, act) => {
    const setup = new Setup();
    await setup.put({});
    await act(setup);
    await new Promise((resolve) => setImmediate(resolve));
    expect(setup.violations).toEqual([invariant]);
  });

  test("trimmed objects may be deleted, but not used again; claims are never deleted", async () => {
    const setup = new Setup();
    const key = "tables/1/db/2";
    const table: Operation = {
      type: "table",
      file: "db/000002.sst",
      permissions: 0o644,
      size: 3,
      sha256: "a".repeat(64),
      key,
    };
    const trim: Operation = {
      type: "trim",
      fromSlot: 0,
      throughSlot: 2,
      keys: [key],
      executedThrough: -1,
    };
    await setup.put({});
    await setup.view.put(key, { size: 3, read: async () => Buffer.from("abc") });
    await setup.put({}, [table]);
    await setup.put({ kind: "trim" }, [trim]);
    expect(setup.violations).toEqual(["TrimIsSafe"]);
    setup.violations.length = 0;
    await setup.put({ slot: 2 }, []);
    await setup.view.delete(logKey(0));
    await new Promise((resolve) => setImmediate(resolve));
    expect(setup.violations).toEqual(["ClaimsAreKept"]);
  });

  test("trimmed objects are not deleted before the grace period is over", async () => {
    const setup = new Setup();
    const keys = ["tables/1/db/2", "tables/1/db/3"];
    await setup.put({});
    for (const key of keys) {
      await setup.view.put(key, { size: 1, read: async () => Buffer.from("x") });
    }
    setup.nowMs = 500;
    await setup.put({ kind: "trim" }, [
      { type: "trim", fromSlot: 0, throughSlot: -1, keys, executedThrough: -1 },
    ]);
    setup.nowMs = 1400;
    await setup.view.delete("tables/1/db/2");
    await new Promise((resolve) => setImmediate(resolve));
    expect(setup.violations).toEqual(["TrimIsSafe"]);
    setup.nowMs = 1500;
    await setup.view.delete("tables/1/db/3");
    await new Promise((resolve) => setImmediate(resolve));
    expect(setup.violations).toHaveLength(1);
  });
});
