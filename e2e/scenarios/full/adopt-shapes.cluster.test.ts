import { expect } from "@jest/globals";
import { setUpAdoptions, tutorial, type Adoption } from "../adopt/adoption.ts";
import * as shapes from "../adopt/shapes.ts";

// The rule: whatever its shape, an adopted master keeps its data and its clients through the
// cutover, a lost node and the leaving.

const { scenario, inNamespace } = setUpAdoptions();

async function start(user: Adoption, host: string, traits: readonly shapes.Trait[]): Promise<void> {
  await user.write("examples/kvrocks-statefulset.yaml", shapes.manifestWith(...traits));
  await user.shell(tutorial.start);
  await user.startClient(host);
}

scenario("a master that needs its pod's name, with an exporter and only a headless Service", () =>
  inNamespace("identity", async (user) => {
    await start(user, "kvrocks-0.peers", [
      shapes.headlessOnly,
      shapes.usesItsName,
      shapes.exporter,
    ]);
    expect(await user.adopt()).toMatch(
      /warning: If the container exporter .* 8402 instead of 6666/,
    );
    await user.shell(tutorial.apply);
    await user.served("Ctrl-C in cutover", () =>
      user.interrupt(tutorial.cutover, "Stopping the master", "SIGINT"),
    );
    await user.served("cutover", async () => {
      await user.interrupt(tutorial.cutover, "Stopping the master", "SIGKILL");
      await user.shell(tutorial.cutover);
    });

    // The aliases follow a Service that gets a new address.
    await user.served("new address", () => user.shell("kubectl delete service kvrocks-primary"));
    await user.loseNode();
    await user.served("Ctrl-C in leave", () =>
      user.interrupt(tutorial.leave, "Stopping the members", "SIGINT"),
    );
    await user.served("leave", async () => {
      await user.interrupt(tutorial.leave, "Ending the cluster", "SIGKILL");
      await user.shell(tutorial.leave);
    });
  }),
);

scenario("a group with two claims is adopted from a copy of its leader", () =>
  inNamespace("group", async (user) => {
    const traits = [shapes.headlessOnly, shapes.group, shapes.secondClaim, shapes.subPath];
    await start(user, "kvrocks-1.peers", traits);
    await expect(user.adopt()).rejects.toThrow("A follower may lack the newest writes");
    await user.adopt("--pod kvrocks-1");
    await user.shell(tutorial.apply);
    await expect(user.shell(tutorial.cutover)).rejects.toThrow("add --leader kvrocks-1");
    await user.served("cutover", async () => {
      await user.interrupt(`${tutorial.cutover} --leader kvrocks-1`, "Copying the data", "SIGKILL");
      await user.shell(tutorial.cutover);
    });

    const ask = (host: string) =>
      user.shell(`kubectl exec client -- redis-cli -h ${host} -p 6666 get 1`);
    for (const host of ["kvrocks-0.peers", "kvrocks-2.peers", "peers"]) {
      expect((await ask(host)).stdout).toBe("1\n");
    }
    await user.loseNode();
    await user.served("leave", () => user.shell(tutorial.leave));
    // The old manifest would serve the old volumes.
    await user.undisturbed(() => expect(user.shell(tutorial.start)).rejects.toThrow("Forbidden"));
  }),
);

scenario("a claim that is not from a template is adopted from a copy", () =>
  inNamespace("existing", async (user) => {
    await start(user, "kvrocks", [shapes.existingClaim]);
    expect(await user.adopt()).toContain("copies the data of existing");
    await user.shell(tutorial.apply);
    await user.served("cutover", () => user.shell(tutorial.cutover));
    expect(await user.field("pvc/existing", ".metadata.annotations")).toContain("Prune=false");
    await user.served("leave", async () => {
      expect((await user.shell(tutorial.leave)).stdout).toMatch(/kubectl delete pvc .*existing/);
    });
    // The old manifest would serve the old claim.
    await user.undisturbed(() => expect(user.shell(tutorial.start)).rejects.toThrow("Forbidden"));
  }),
);

const UNREADABLE = "/var/lib/kvrocks/unreadable";

/** When the master first stops, it leaves a file that can't be copied. */
const spoilsFirstCopy: shapes.Trait = ({ master }) => {
  const once = `mkdir ${UNREADABLE}.done && echo data >${UNREADABLE} && chmod 0 ${UNREADABLE}`;
  master.lifecycle = { preStop: { exec: { command: ["sh", "-c", `${once}; true`] } } };
};

/** Deletes the cluster so that its primary can't end its epoch, and no standby can take over. */
async function deleteWithoutHandover(user: Adoption): Promise<void> {
  const freeze = `kill -STOP $(ps | awk '/metamaster.js sideca[r]/ { print $1 }')`;
  await user.write("freeze.sh", freeze);
  await Promise.all(
    [0, 1, 2].map((pod) => user.shell(`kubectl exec -i kvrocks-${pod} -- sh <freeze.sh`)),
  );
  await user.shell(`kubectl delete mmc/kvrocks --wait=false
    kubectl wait statefulset/kvrocks --for=delete
    kubectl delete pods -l metamaster.io/cluster=kvrocks --grace-period=1
    kubectl wait mmc/kvrocks --for=delete`);
}

scenario("a cluster whose last primary has failed leaves on that member's volume", () =>
  inNamespace("failed", async (user) => {
    await start(user, "kvrocks", []);
    await user.adopt("--wait-for Bucket");
    await user.shell(`${tutorial.apply}\n${tutorial.cutover}`);
    const primary = await user.field("mmc/kvrocks", ".status.primary");

    await user.served("leave", async () => {
      await deleteWithoutHandover(user);
      // With members, a standby would take over.
      await user.shell(`kubectl patch --local -f kvrocks-cluster.yaml -o yaml \\
        --type=merge -p '{"spec":{"replicas":0}}' | kubectl apply -f -`);
      const { stdout } = await user.shell(tutorial.leave);
      expect(stdout).toContain(`serves the data on the claim storage-${primary}.`);
    });
    await user.undisturbed(() => expect(user.shell(tutorial.start)).rejects.toThrow("Forbidden"));
  }),
);

scenario(
  "a deleted cluster whose last primary has failed with tails leaves once it runs again",
  () =>
    inNamespace("tails", async (user) => {
      await start(user, "kvrocks", []);
      await user.adopt();
      await user.shell(`${tutorial.apply}\n${tutorial.cutover}`);

      await user.served("leave", async () => {
        await deleteWithoutHandover(user);
        await expect(user.shell(tutorial.leave)).rejects.toThrow("Apply its manifest again");
        await user.shell(`kubectl apply -f kvrocks-cluster.yaml
        kubectl wait mmc/kvrocks --for=condition=Ready --timeout=2m`);
        await user.shell(tutorial.leave);
      });
    }),
);

scenario(
  "after a failed copy, or one on which the master can't start, the old master is back",
  () =>
    inNamespace("retreat", async (user) => {
      await start(user, "kvrocks", [shapes.subPath, spoilsFirstCopy]);
      await user.adopt();
      await user.shell(tutorial.apply);
      await user.served("failed copy", () =>
        expect(user.shell(tutorial.cutover)).rejects.toThrow(/FileDenied.*runs as it did before/s),
      );
      await user.shell(`kubectl exec kvrocks-0 -- rm -f ${UNREADABLE}`);

      const breaks = [
        { op: "replace", path: "/spec/template/spec/containers/0/command", value: ["false"] },
      ];
      await user.shell(`kubectl patch mmc/kvrocks --type=json -p '${JSON.stringify(breaks)}'`);
      await user.served("retreat", async () => {
        await expect(user.shell(`${tutorial.cutover} --timeout 30s`)).rejects.toThrow(
          "The service is down",
        );
        await user.shell(`${tutorial.leave} --old-volumes`);
      });
      await user.undisturbed(() => user.shell(tutorial.start));
    }),
);
