import { expect } from "@jest/globals";
import { setUpAdoptions, tutorial, type Adoption } from "../adopt/adoption.ts";
import * as shapes from "../adopt/shapes.ts";
import { IMAGE } from "../images.ts";

// The rule: a mistake that can be known beforehand costs no write, and correcting it is enough.

const { scenario, inNamespace } = setUpAdoptions();

const OPERATOR = "deployment/metamaster-operator -n metamaster-system";
const setSidecarImage = (image: string): string =>
  `kubectl set env ${OPERATOR} METAMASTER_IMAGE=${image}; kubectl rollout status ${OPERATOR}`;
const patchSpec = (path: string, value: string): string =>
  `kubectl patch mmc/kvrocks --type=json -p '[{"op":"replace","path":"/spec/${path}","value":"${value}"}]'`;
const setKey = (key: string): string =>
  `kubectl patch secret meta-bucket -p '{"stringData":{"AWS_SECRET_ACCESS_KEY":"'${key}'"}}'`;
const REAPPLY = "kubectl apply -f kvrocks-cluster.yaml";

/** How each mistake is made, what `cutover` says about it, and how it is corrected. */
const mistakes: Record<string, readonly [make: string, message: RegExp, correct: string]> = {
  "a refused hostPath": [
    "true",
    /hostPath.*host-access=true/,
    "kubectl label namespace mistakes metamaster.io/host-access=true",
  ],
  "wrong keys": [
    setKey("wrong"),
    /Check that the Secret meta-bucket/,
    setKey("$AWS_SECRET_ACCESS_KEY"),
  ],
  "a missing operator": [
    `kubectl scale ${OPERATOR} --replicas=0; kubectl wait pod --all -n metamaster-system --for=delete`,
    /The operator has not reacted/,
    `kubectl scale ${OPERATOR} --replicas=2; kubectl rollout status ${OPERATOR}`,
  ],
  "a sidecar image that can't be pulled": [
    setSidecarImage("kube.local/missing:1"),
    /Container metamaster can't start: (ErrImagePull|ImagePullBackOff)/,
    setSidecarImage(IMAGE),
  ],
  "a master image that can't be pulled": [
    patchSpec("template/spec/containers/0/image", "kube.local/missing:1"),
    /Container kvrocks can't start: (ErrImagePull|ImagePullBackOff)/,
    REAPPLY,
  ],
  "an API server that the pods can't reach": [
    `kubectl patch mmc/kvrocks --type=merge -p '{"spec":{"sidecar":{"env":[{"name":"KUBERNETES_SERVICE_PORT","value":"1"}]}}}'`,
    /could not elect a primary through the API server.*NetworkPolicies/,
    `kubectl patch mmc/kvrocks --type=merge -p '{"spec":{"sidecar":{"env":null}}}'`,
  ],
  "a Secret that the master lacks": [
    "kubectl delete secret kvrocks-settings",
    /secret "kvrocks-settings" not found/,
    "kubectl create secret generic kvrocks-settings",
  ],
};

const bindsAddress: shapes.Trait = ({ master }) => {
  master.env = [{ name: "IP", valueFrom: { fieldRef: { fieldPath: "status.podIP" } } }];
  master.command = master.command!.map((word) => word.replace("0.0.0.0", "$(IP)"));
  master.readinessProbe = master.livenessProbe!;
};

const elsewhere: shapes.Trait = ({ master }) => {
  master.volumeMounts![0]!.mountPath = "/unused";
  master.command = master.command!.map((word) => word.replace("/var/lib", "/tmp"));
};

async function expectRefusal(user: Adoption, message: RegExp): Promise<void> {
  await expect(user.shell(tutorial.cutover)).rejects.toThrow(message);
}

scenario("each mistake is found while the old master serves", () =>
  inNamespace("mistakes", async (user) => {
    const manifest = shapes.manifestWith(shapes.hostPath, shapes.needsSecret);
    await user.write("examples/kvrocks-statefulset.yaml", manifest);
    await user.shell(tutorial.start);
    await user.startClient("kvrocks");
    await user.adopt();
    await user.shell(REAPPLY);

    await user.undisturbed(async () => {
      for (const [make, message, correct] of Object.values(mistakes)) {
        await user.shell(make);
        await expectRefusal(user, message);
        await user.shell(correct);
      }
    });
    await user.served("cutover", () => user.shell(tutorial.cutover));

    // The obvious retreat ends in `LOCK: Is a directory`.
    await user.served("leave", async () => {
      await user.shell("kubectl delete mmc/kvrocks service/kvrocks");
      await user.shell("kubectl apply -f examples/kvrocks-statefulset.yaml");
      await expect(user.shell(tutorial.leave)).rejects.toThrow("Apply its manifest again");
      await user.shell(REAPPLY);
      await user.shell(`${tutorial.leave}\nkubectl delete pvc storage-kvrocks-1 storage-kvrocks-2`);
    });
    await user.undisturbed(async () => {
      await user.adopt();
      await user.shell(REAPPLY);
      await expectRefusal(user, /use another prefix/);
      await user.shell(tutorial.leave);
    });
  }),
);

scenario("a master that listens only on its pod's address is refused", () =>
  inNamespace("pod-address", async (user) => {
    await user.write("examples/kvrocks-statefulset.yaml", shapes.manifestWith(bindsAddress));
    await user.shell(tutorial.start);
    await expect(user.adopt()).rejects.toThrow("refuses connections to 127.0.0.1:6666");
  }),
);

scenario("after a master that can't start, the old StatefulSet comes back", () =>
  inNamespace("no-start", async (user) => {
    await user.write("examples/kvrocks-statefulset.yaml", shapes.manifestWith());
    await user.shell(tutorial.start);
    await user.startClient("kvrocks");
    await user.adopt();
    await user.shell(`${REAPPLY}\n${patchSpec("template/spec/containers/0/command/0", "false")}`);
    await user.served("retreat", async () => {
      await expect(user.shell(`${tutorial.cutover} --timeout 30s`)).rejects.toThrow(
        "The service is down",
      );
      await user.shell(tutorial.leave);
    });
  }),
);

scenario("a volume without a RocksDB database is refused", () =>
  inNamespace("no-database", async (user) => {
    await user.write(
      "examples/kvrocks-statefulset.yaml",
      shapes.manifestWith(elsewhere, shapes.subPath),
    );
    await user.shell(tutorial.start);
    await user.startClient("kvrocks");
    await user.undisturbed(async () => {
      await user.adopt();
      await user.shell(tutorial.apply);
      await expectRefusal(user, /RocksDB database.*runs as it did before/s);
      await user.shell(tutorial.leave);
    });
    const left = await user.shell("kubectl get pvc,mmc,jobs,configmaps -o name");
    expect(left.stdout).toBe(
      "persistentvolumeclaim/storage-kvrocks-0\nconfigmap/kube-root-ca.crt\n",
    );
  }),
);
