import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { expect, test } from "@jest/globals";
import { decodeCluster, encodeCluster } from "../../log/cluster-identity.ts";
import { StoredCluster } from "./testing/stored-cluster.ts";

test("a cluster doesn't go back to the backup of a cluster with another name", async () => {
  const cluster = await StoredCluster.create();
  try {
    cluster.reset(false);
    const folder = cluster.path("case/backups");
    mkdirSync(folder);
    const setting = `--set=backup.bucket.url=file://${folder}`;
    expect(await cluster.cli("backup", "create", setting)).toMatchObject({ code: 0 });
    const file = `${folder}/cluster.json`;
    writeFileSync(file, encodeCluster({ ...decodeCluster(readFileSync(file), ""), name: "other" }));
    expect(await cluster.cli("restore", "--in-place", "--backup", "latest", setting)).toMatchObject(
      {
        code: 1,
        text: expect.stringContaining("has the backups of the cluster other"),
      },
    );
  } finally {
    await cluster.world.close();
  }
});
