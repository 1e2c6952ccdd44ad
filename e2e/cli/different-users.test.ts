import { execFileSync } from "node:child_process";
import { chmodSync } from "node:fs";
import { afterAll, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { listKeys, put } from "./key-value.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

// `useradd --system` may give the same user another uid and gid on each machine.

const testAsRoot = process.getuid?.() === 0 ? test : test.skip;
const cluster = new TestCluster();

/** Lets a user without privileges run the program, even if it is in root's home directory. */
const MAY_READ = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"];

interface User {
  readonly uid: number;
  readonly gid: number;
  /** Options of setpriv. */
  readonly capabilities?: readonly string[];
}

describeStore("versitygw", "members that run as different users", () => {
  let server: StoreServer;
  let url: string;

  beforeAll(async () => {
    server = await StoreServer.start("versitygw");
  });
  afterAll(() => server?.stop());

  beforeEach(async () => {
    url = (await newBucket(server)).url;
    chmodSync(cluster.root, 0o755);
  });

  function start(name: string, { uid, gid, capabilities = MAY_READ }: User): MemberProcess {
    const member = cluster.member(name, {
      store: { url, endpoint: server.endpoint },
      lease: "10s",
    });
    execFileSync("chown", ["-R", `${uid}:${gid}`, member.directory]);
    const identity = [`--reuid=${uid}`, `--regid=${gid}`, "--clear-groups"];
    member.startKeyValueMaster(["setpriv", ...identity, ...capabilities]);
    return member;
  }

  testAsRoot.each<[string, User, string[]]>([
    ["another uid", { uid: 992, gid: 991 }, []],
    ["another gid", { uid: 991, gid: 992 }, []],
    ["another uid and gid", { uid: 992, gid: 992 }, []],
    ["root", { uid: 0, gid: 0, capabilities: [] }, []],
    [
      "root without CAP_CHOWN",
      { uid: 0, gid: 0, capabilities: ["--inh-caps=-chown", "--bounding-set=-chown"] },
      ["CAP_CHOWN"],
    ],
  ])("a standby as %s takes over, and gives no needless advice", async (_who, user, advice) => {
    const primary = start("alpha", { uid: 991, gid: 991 });
    await put(await primary.masterUrl(), "row", "value");
    const standby = start("beta", user);
    await standby.untilRole("Standby");

    await primary.stop();
    expect(await listKeys(await standby.masterUrl())).toEqual(["row"]);

    const warnings = new Set(
      standby.output.match(/can't (change the owner|set the permissions)[^"]*/gi),
    );
    expect([...warnings]).toEqual(advice.map((text) => expect.stringContaining(text)));
  });
});
