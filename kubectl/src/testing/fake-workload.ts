/**
 * A user's StatefulSet with the objects around it, on an API server without controllers. The
 * operator and the plugin are real. This file plays the controllers of StatefulSets and of Jobs.
 */
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, afterEach, beforeAll, beforeEach, expect } from "@jest/globals";
import type { V1Service, V1StatefulSet } from "@kubernetes/client-node";
import {
  KubectlPlugin,
  resultOf,
  signalGroup,
  type PluginResult,
} from "../../../e2e/cluster/kubectl-plugin.ts";
import { OperatorFixture } from "../../../operator/src/testing/operator-fixture.ts";
import { Objects } from "../adoption/objects.ts";
import { isPlain } from "../adoption/old-stateful-set.ts";
import { readRecord, writeRecord } from "../adoption/record.ts";
import { KubeApi } from "../kube-api.ts";

/** A command of the plugin that is running. */
export interface Running {
  readonly result: Promise<PluginResult>;
  /** Signals the command and its `kubectl proxy`. SIGHUP also closes its output, like a terminal. */
  signal(name: NodeJS.Signals): void;
  untilPrinted(text: string): Promise<void>;
}

const CLAIM = { accessModes: ["ReadWriteOncePod"], resources: { requests: { storage: "1Gi" } } };
const ENDED = { image: "", imageID: "", ready: false, restartCount: 0 };

/** One user per test, whose objects are named after `fixture.name`. */
export class FakeWorkload {
  fixture!: OperatorFixture;
  plugin!: KubectlPlugin;
  objects!: Objects;
  /** While this is set, no pod starts or stops, so that a command waits at that step. */
  isFrozen = false;
  #folder = "";
  #isActive = false;
  #controllers: Promise<void> = Promise.resolve();
  #running: Running[] = [];

  /** Registers the hooks that start and stop everything. */
  constructor() {
    beforeAll(async () => {
      this.fixture = await OperatorFixture.start();
      const { kubeconfig } = this.fixture.server;
      this.plugin = await KubectlPlugin.open(kubeconfig);
      this.objects = new Objects(await KubeApi.open({ kubeconfig }, this.plugin.kubectl));
      this.#folder = await mkdtemp(join(tmpdir(), "metamaster-charts-"));
      await this.objects.create("ServiceAccount", { metadata: { name: "default" } });
    }, 30 * 60_000);
    beforeEach(async () => {
      await this.fixture.beforeEach();
      this.isFrozen = false;
      this.#isActive = true;
      this.#controllers = this.#runControllers();
    });
    afterEach(async () => {
      for (const command of this.#running.splice(0)) command.signal("SIGKILL");
      this.#isActive = false;
      await this.#controllers;
      await this.fixture.afterEach();
    });
    afterAll(async () => {
      this.objects?.api.close();
      await this.plugin?.close();
      await this.fixture?.server.stop();
      await rm(this.#folder, { recursive: true, force: true });
    });
  }

  get name(): string {
    return this.fixture.name;
  }

  /** The objects that the members and their clients need, as kubectl names them. */
  get needed(): string[] {
    const { name } = this;
    const kinds = ["service", "secret", "configmap", "serviceaccount", "networkpolicy"];
    return [...kinds.map((kind) => `${kind}/${name}`), `service/${name}-peers`];
  }

  /** Returns the user's manifests, which all have the label `app`. */
  manifests(image = "kvrocks:1", password = "first-password"): string {
    const { name } = this;
    const metadata = `metadata: { name: ${name}, labels: { app: ${name} } }`;
    const ports = "ports: [{ name: redis, port: 6666, targetPort: redis }]";
    return `
apiVersion: v1
kind: Secret
${metadata}
stringData: { PASSWORD: "${password}" }
---
apiVersion: v1
kind: ConfigMap
${metadata}
data: { LEVEL: info }
---
apiVersion: v1
kind: ServiceAccount
${metadata}
---
apiVersion: v1
kind: Service
${metadata}
spec: { selector: { app: ${name} }, ${ports} }
---
apiVersion: v1
kind: Service
metadata: { name: ${name}-peers, labels: { app: ${name} } }
spec: { clusterIP: None, selector: { app: ${name} }, ${ports} }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
${metadata}
spec: { podSelector: { matchLabels: { app: ${name} } }, ingress: [{ ports: [{ port: 6666 }] }] }
---
apiVersion: apps/v1
kind: StatefulSet
${metadata}
spec:
  replicas: 1
  serviceName: ${name}-peers
  selector: { matchLabels: { app: ${name} } }
  template:
    metadata: { labels: { app: ${name} } }
    spec:
      serviceAccountName: ${name}
      containers:
        - name: master
          image: "${image}"
          command: [kvrocks]
          envFrom: [{ secretRef: { name: ${name} } }, { configMapRef: { name: ${name} } }]
          ports: [{ name: redis, containerPort: 6666 }]
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates: [{ metadata: { name: data }, spec: ${JSON.stringify(CLAIM)} }]
`;
  }

  /** Writes a chart with this one template, and returns its folder. */
  async chart(name: string, template: string): Promise<string> {
    const folder = join(this.#folder, name);
    await mkdir(join(folder, "templates"), { recursive: true });
    await writeFile(join(folder, "Chart.yaml"), `apiVersion: v2\nname: ${name}\nversion: 1.0.0\n`);
    await writeFile(join(folder, "templates/all.yaml"), template);
    return folder;
  }

  async apply(text: string, ...flags: string[]): Promise<string> {
    return await this.fixture.server.kubectl(["apply", "-f", "-", ...flags], text);
  }

  /** Waits until the plain master runs, and returns the file that `adopt` prints for it. */
  async adopt(): Promise<string> {
    await this.untilPlainMasterServes();
    const flags = ["--bucket=s3://bucket/db", "--durability=OnReply", "--wait-for=Bucket"];
    const { code, out, err } = await this.plugin.run("adopt", this.name, ...flags);
    expect({ code, err }).toMatchObject({ code: 0 });
    return out;
  }

  /** Starts a command of the plugin for this cluster. */
  start(command: string, ...flags: string[]): Running {
    const child = this.plugin.start(command, this.name, ...flags);
    let printed = "";
    child.stderr.on("data", (text) => (printed += String(text)));
    const running: Running = {
      result: resultOf(child),
      signal: (name) => {
        if (name === "SIGHUP") child.stderr.destroy();
        signalGroup(child, name);
      },
      untilPrinted: async (text) => {
        await this.fixture.until(
          text,
          async () => printed.includes(text) || child.exitCode !== null,
        );
        expect(printed).toContain(text);
      },
    };
    this.#running.push(running);
    return running;
  }

  /** Runs `cutover` until the first member serves. A fake member can't switch over. */
  async cutOver(): Promise<void> {
    const cutover = this.start("cutover");
    await this.startMember();
    await cutover.untilPrinted("The master serves again");
    cutover.signal("SIGKILL");
  }

  /** Waits for the operator's StatefulSet, and creates a primary. */
  async startMember(): Promise<void> {
    const { fixture, name } = this;
    await fixture.until("the operator has a StatefulSet", async () => {
      return !isPlain(await fixture.statefulSet());
    });
    await fixture.startMembers(1);
    const { labels } = (await fixture.statefulSet()).spec?.template.metadata ?? {};
    await this.objects.patch("Pod", `${name}-0`, { metadata: { labels } });
  }

  /** Starts `leave`. A cluster that doesn't serve spares it the Job that checks the bucket. */
  async startLeave(): Promise<Running> {
    await this.fixture.pods.serve([]);
    await this.fixture.untilCondition("Ready", /^False/);
    return this.start("leave", "--yes");
  }

  /** Kills `leave` in its Job, which no kubelet runs, and records the success of that Job. */
  async endCluster(leave: Running): Promise<void> {
    await leave.untilPrinted("Ending the cluster");
    leave.signal("SIGKILL");
    await leave.result;
    const record = await readRecord(this.objects, this.name);
    const left = { member: `${this.name}-0`, usesOldVolumes: false };
    await writeRecord(this.objects, { ...record!, left });
  }

  /** Waits until the plain StatefulSet has a ready pod, which both Services select. */
  async untilPlainMasterServes(): Promise<void> {
    const { fixture, name } = this;
    await fixture.until("the plain master is ready", async () => {
      const set = await fixture.statefulSet();
      return isPlain(set) && set.spec?.replicas === 1 && set.status?.readyReplicas === 1;
    });
    for (const service of [name, `${name}-peers`]) {
      const { spec } = (await fixture.get("service", service)) as V1Service;
      expect([spec?.selector, spec?.ports?.[0]?.targetPort]).toEqual([{ app: name }, "redis"]);
    }
  }

  async #runControllers(): Promise<void> {
    while (this.#isActive) {
      // An object may change between two requests. The next round sees that.
      await this.#passPreflight().catch(() => undefined);
      if (!this.isFrozen) await this.#runStatefulSet().catch(() => undefined);
      await sleep(150);
    }
  }

  async #passPreflight(): Promise<void> {
    const job = await this.objects.find("Job", `${this.name}-preflight`);
    const { metadata, spec } = job?.spec?.template ?? {};
    if (spec === undefined) return;
    const name = `job-${job?.metadata?.uid}`;
    await this.objects.create("Pod", { metadata: { ...metadata, name }, spec });
    const state = { terminated: { exitCode: 0 } };
    const containerStatuses = spec.containers.map((each) => ({ ...ENDED, state, name: each.name }));
    await this.objects.patch("Pod", `${name}/status`, { status: { containerStatuses } });
  }

  /** Starts and stops the pod of a plain StatefulSet. Of the operator's, it only stops the pod. */
  async #runStatefulSet(): Promise<void> {
    const { objects, name } = this;
    const set = await objects.find("StatefulSet", name);
    const { replicas } = set?.spec ?? {};
    if (replicas === 0) await objects.delete("Pod", `${name}-0`);
    if (set?.metadata?.deletionTimestamp !== undefined) {
      return await objects.patch("StatefulSet", name, { metadata: { finalizers: null } });
    }
    if (!isPlain(set) || set.status?.observedGeneration === set.metadata?.generation) return;

    if (replicas === 1) await this.#ensurePod(set);
    const counts = { replicas, readyReplicas: replicas, availableReplicas: replicas };
    const updated = { updatedReplicas: replicas, currentReplicas: replicas };
    const status = { observedGeneration: set.metadata?.generation, ...counts, ...updated };
    const metadata = { resourceVersion: set.metadata?.resourceVersion };
    await objects.patch("StatefulSet", `${name}/status`, { metadata, status });
  }

  async #ensurePod({ metadata, spec }: V1StatefulSet): Promise<void> {
    const { objects, name } = this;
    const claim = `data-${name}-0`;
    if ((await objects.find("PersistentVolumeClaim", claim)) === undefined) {
      await objects.create("PersistentVolumeClaim", { metadata: { name: claim }, spec: CLAIM });
    }
    if ((await objects.find("Pod", `${name}-0`)) !== undefined) return;

    const owner = { apiVersion: "apps/v1", kind: "StatefulSet", name, uid: metadata?.uid };
    await objects.create("Pod", {
      metadata: { ...spec?.template.metadata, name: `${name}-0`, ownerReferences: [owner] },
      spec: { ...spec?.template.spec, volumes: [{ name: "data", emptyDir: {} }] },
    });
    const status = { phase: "Running", conditions: [{ type: "Ready", status: "True" }] };
    await objects.patch("Pod", `${name}-0/status`, { status });
  }
}
