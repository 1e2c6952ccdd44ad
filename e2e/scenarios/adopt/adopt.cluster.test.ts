import { expect } from "@jest/globals";
import { textOf } from "../../docs/documents.ts";
import { ALL_TESTS } from "../../tools/all-tests.ts";
import { eventually } from "../../tools/wait.ts";
import { setUpAdoptions, tutorial, type Adoption } from "./adoption.ts";
import { mariadb } from "./plain-servers.ts";

// Runs the tutorial's text, while a client that knows only the user's Service writes.

const MANIFEST = "examples/kvrocks-statefulset.yaml";
const { scenario, inNamespace } = setUpAdoptions();

async function followTutorial(user: Adoption): Promise<void> {
  await user.write(MANIFEST, textOf(MANIFEST));
  await user.shell(tutorial.start);
  await user.startClient(user.name);
  const identity =
    "kubectl get svc/kvrocks pvc/storage-kvrocks-0 -o jsonpath='{..uid} {..clusterIP}'";
  const before = await user.shell(identity);

  await user.undisturbed(async () => {
    expect(await user.adopt()).not.toContain("warning");
    await user.shell(tutorial.apply);
  });
  await user.served("cutover", () => user.shell(tutorial.cutover));
  expect(await user.field(`mmc/${user.name}`, ".status.primary")).not.toBe(`${user.name}-0`);

  // The old manifest doesn't change the Service if it is applied, and may not replace it.
  const route = await user.field(`service/${user.name}`, ".spec");
  await expect(user.shell(tutorial.start)).rejects.toThrow(/Forbidden.*service\/\w+ configured/s);
  expect(await user.field(`service/${user.name}`, ".spec")).toBe(route);
  await expect(user.shell(`kubectl replace -f ${MANIFEST}`)).rejects.toThrow(
    /would (bypass|also lead to standbys)/,
  );

  await user.loseNode();
  await user.served("leave", () => user.shell(tutorial.leave));
  await user.shell(`kubectl apply -f ${MANIFEST} --dry-run=server`);
  if (ALL_TESTS) await tryEndedCluster(user);
  expect(await user.shell(identity)).toEqual(before);
}

/** The saved resource must not serve the bucket's data, which lacks the rows since the leaving. */
async function tryEndedCluster(user: Adoption): Promise<void> {
  await user.served("saved resource", async () => {
    await user.shell("kubectl delete statefulset kvrocks --cascade=foreground");
    await user.shell("kubectl apply -f kvrocks-cluster.yaml");
    await eventually("all members have halted", async () => {
      const roles = await user.field(`mmc/${user.name}`, ".status.members[*].role");
      return roles === "Halted Halted Halted";
    });
    await user.shell(`${tutorial.leave}\n${tutorial.start}`);
  });
}

scenario("Kvrocks is adopted, survives a lost node and leaves", () =>
  inNamespace("tutorial", followTutorial),
);
scenario.slow("the same tutorial works for MariaDB", () =>
  inNamespace("mariadb", followTutorial, mariadb),
);
