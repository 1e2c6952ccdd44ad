import { afterAll, beforeAll } from "@jest/globals";
import type { Cluster } from "../cluster/cluster.ts";
import { LocalCluster } from "../cluster/local/local.ts";
import { scenariosOn, type ScenarioFunction } from "../cluster/scenario.ts";
import { StoreServer } from "../servers/server.ts";
import { loadImages } from "./images.ts";

/** Includes the first build of the Kubernetes programs. */
const SETUP_MS_MAX = 50 * 60_000;
const TEARDOWN_MS_MAX = 120_000;

export interface TestBed {
  readonly cluster: Cluster;
  readonly store: StoreServer;
}

/**
 * Gives a test file a Kubernetes cluster with our images and an object store. `prepare` runs before
 * the first scenario. Returns the function that defines a scenario.
 */
export function setUpTestBed(
  nodes: number,
  prepare: (testBed: TestBed) => Promise<void>,
): ScenarioFunction {
  let cluster: Cluster;
  let store: StoreServer;
  beforeAll(async () => {
    cluster = new LocalCluster();
    await cluster.build();
    await cluster.up(nodes);
    await loadImages(cluster);
    store = await StoreServer.start("versitygw", cluster.hostAddress);
    await prepare({ cluster, store });
  }, SETUP_MS_MAX);
  afterAll(async () => {
    await cluster?.down();
    await store?.stop();
  }, TEARDOWN_MS_MAX);
  return scenariosOn(() => cluster);
}
