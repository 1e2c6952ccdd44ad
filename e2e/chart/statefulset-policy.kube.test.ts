import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { FIELD_MANAGER } from "../../api/src/labels.ts";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { CertificateAuthority } from "../cluster/local/certificates.ts";
import { until } from "../tools/wait.ts";
import { chart, Helm } from "./helm.ts";
import { statefulSet } from "./policy-cases.ts";

// A mutating webhook that is newer than a StatefulSet changes the spec in every update, even in
// one that was only meant to change the metadata.

const REFUSED = "a MetaMasterCluster owns this StatefulSet";
const POD = "/spec/template/spec";
const REMOVE_FINALIZERS = '-p={"metadata":{"finalizers":null}}';

const ca = new CertificateAuthority(mkdtempSync(join(tmpdir(), "metamaster-webhook-")));
let helm: Helm;
let server: ApiServer;
let webhook: Server;
/** The JSON patch that the webhook applies. */
let mutation: readonly object[] = [];
let reviewCount = 0;

beforeAll(async () => {
  helm = await Helm.open();
  server = await startApiServer();

  for (const name of ["own", "deleted", "edited", "untracked"]) await createStatefulSet(name);
  await kubectl("delete sts/deleted --cascade=foreground --wait=false");
  await kubectl("set env sts/edited VERSION=1");
  await kubectl('patch sts/untracked --type=merge -p={"metadata":{"managedFields":[{}]}}');

  await helm.run(["install", "metamaster", chart], server.kubeconfig);
  await startWebhook();
  await until("the policy and the webhook are in force", async () => {
    return (await dryRun("set env sts/edited VERSION=2")).includes(REFUSED) && reviewCount > 0;
  });
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
  await helm?.close();
  webhook?.close();
  rmSync(ca.folder, { recursive: true });
});

async function kubectl(command: string, input: object = {}): Promise<string> {
  return await server.kubectl(command.split(" "), JSON.stringify(input));
}

/** Returns the error of a command, or "admitted". */
async function dryRun(command: string): Promise<string> {
  return await kubectl(`${command} --dry-run=server`).then(() => "admitted", String);
}

/** Applies a StatefulSet in the way the operator does, and adds a third party's finalizer. */
async function createStatefulSet(name: string): Promise<void> {
  const owner = { apiVersion: "metamaster.io/v1alpha1", kind: "MetaMasterCluster", name, uid: "1" };
  const set = statefulSet({ nodeSelector: { disk: "ssd" } }, { name, ownerReferences: [owner] });
  await kubectl(`apply --server-side --field-manager=${FIELD_MANAGER} -f -`, set);
  await kubectl(`patch sts/${name} -p={"metadata":{"finalizers":["example.com/backup"]}}`);
}

async function answerReview(request: IncomingMessage, reply: ServerResponse): Promise<void> {
  const review = (await json(request)) as { request: { uid: string } };
  reviewCount++;
  const patch = btoa(JSON.stringify(mutation));
  const response = { uid: review.request.uid, allowed: true, patchType: "JSONPatch", patch };
  reply.setHeader("content-type", "application/json");
  reply.end(JSON.stringify({ ...review, response }));
}

async function startWebhook(): Promise<void> {
  await ca.create();
  await ca.issue("webhook", "/CN=webhook", ["IP:127.0.0.1"]);
  const identity = { cert: await ca.read("webhook.crt"), key: await ca.read("webhook.key") };
  webhook = createServer(identity, (request, reply) => {
    answerReview(request, reply).catch(() => reply.destroy());
  });
  await once(webhook.listen(0, "127.0.0.1"), "listening");

  const { port } = webhook.address() as AddressInfo;
  await kubectl("create -f -", {
    apiVersion: "admissionregistration.k8s.io/v1",
    kind: "MutatingWebhookConfiguration",
    metadata: { name: "newer" },
    webhooks: [
      {
        name: "newer.example.com",
        admissionReviewVersions: ["v1"],
        sideEffects: "None",
        clientConfig: { url: `https://127.0.0.1:${port}`, caBundle: btoa(await ca.read("ca.crt")) },
        rules: [
          {
            apiGroups: ["apps"],
            apiVersions: ["v1"],
            operations: ["UPDATE"],
            resources: ["statefulsets"],
          },
        ],
      },
    ],
  });
}

describe.each<[string, object[]]>([
  ["changes nothing", []],
  ["adds a field", [{ op: "add", path: `${POD}/priorityClassName`, value: "high" }]],
  ["replaces the image", [{ op: "add", path: `${POD}/containers/0/image`, value: "mirror/i" }]],
  ["changes the replicas", [{ op: "add", path: "/spec/replicas", value: 2 }]],
])("with a webhook that %s", (_what, patch) => {
  beforeAll(() => {
    mutation = patch;
  });

  test.each([
    `patch sts/own ${REMOVE_FINALIZERS}`,
    `patch sts/deleted ${REMOVE_FINALIZERS}`,
    `patch sts/edited ${REMOVE_FINALIZERS}`,
    'patch sts/own -p={"metadata":{"finalizers":["example.com/other"]}}',
    'patch sts/own -p={"metadata":{"ownerReferences":null}}',
    "label sts/own team=storage",
    "annotate sts/own team=storage",
  ])("the policy admits: %s", async (command) => {
    expect(await dryRun(command)).toBe("admitted");
  });

  test.each([
    "set image sts/own c=other",
    "set image sts/untracked c=other",
    "set env sts/edited VERSION=2",
    "scale sts/own --replicas=5",
    'patch sts/own -p={"spec":{"replicas":5}}',
    'patch sts/own -p={"spec":{"template":{"spec":{"nodeSelector":null}}}}',
    'patch sts/own -p={"metadata":{"finalizers":null},"spec":{"minReadySeconds":1}}',
  ])("the policy refuses: %s", async (command) => {
    expect(await dryRun(command)).toContain(REFUSED);
  });
});
