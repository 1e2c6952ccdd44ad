import type { V1Job } from "@kubernetes/client-node";
import type { OperatorFixture } from "./operator-fixture.ts";

// No controller of Jobs runs with the fixture, so the tests write the Jobs' results.

/** With a reason, the Job has failed. */
export async function finishJob(
  fixture: OperatorFixture,
  job: string,
  time: string,
  reason?: string,
): Promise<void> {
  const types =
    reason === undefined ? ["SuccessCriteriaMet", "Complete"] : ["FailureTarget", "Failed"];
  await fixture.patchStatus("job", job, {
    startTime: time,
    ...(reason === undefined ? { completionTime: time } : {}),
    conditions: types.map((type) => ({ type, status: "True", lastTransitionTime: time, reason })),
  });
}

/** The Jobs of the fixture's cluster with this value of `metamaster.io/run`. */
export async function jobsOf({ server, name }: OperatorFixture, run: string): Promise<V1Job[]> {
  const selector = `metamaster.io/cluster=${name},metamaster.io/run=${run}`;
  const text = await server.kubectl(["get", "jobs", "-l", selector, "-o", "json"]);
  return (JSON.parse(text) as { items: V1Job[] }).items;
}

/** Gives each such Job a pod whose containers have all succeeded. */
export async function passPodOfJob(fixture: OperatorFixture, run: string): Promise<void> {
  for (const job of await jobsOf(fixture, run)) {
    const { metadata, spec } = job.spec?.template ?? {};
    const name = `job-${job.metadata?.uid}`;
    await fixture.create({ apiVersion: "v1", kind: "Pod", metadata: { ...metadata, name }, spec });
    const state = { terminated: { exitCode: 0 } };
    const ended = { image: "", imageID: "", ready: false, restartCount: 0, state };
    const containerStatuses = spec?.containers.map((each) => ({ ...ended, name: each.name }));
    await fixture.patchStatus("pod", name, { containerStatuses });
  }
}

/** Waits for a Job without a result, and lets its command and then the Job fail with this error. */
export async function failJob(
  fixture: OperatorFixture,
  run: string,
  code: string,
  details: object = {},
): Promise<void> {
  const job = await failPodOfJob(fixture, run, code, details);
  await finishJob(fixture, job, new Date().toISOString(), "BackoffLimitExceeded");
}

/**
 * Waits for a Job without a result, and gives it a pod whose command has failed with this error.
 * Returns the Job's name. The Job's own status stays unchanged.
 */
export async function failPodOfJob(
  fixture: OperatorFixture,
  run: string,
  code: string,
  details: object = {},
): Promise<string> {
  let job: V1Job | undefined;
  await fixture.until(`a ${run} runs`, async () => {
    job = (await jobsOf(fixture, run)).find(({ status }) => status?.conditions === undefined);
    return job !== undefined;
  });
  const { metadata, spec } = job?.spec?.template ?? {};
  const name = `job-${job?.metadata?.uid}`;
  await fixture.create({ apiVersion: "v1", kind: "Pod", metadata: { ...metadata, name }, spec });
  const error = { code, kind: "invalid", message: "It failed.", hint: "Do.", details };
  const message = `a line of the log\n${JSON.stringify({ error }, undefined, 2)}\n`;
  const container = { name: "metamaster", image: "", imageID: "", ready: false, restartCount: 0 };
  await fixture.patchStatus("pod", name, {
    containerStatuses: [{ ...container, state: { terminated: { exitCode: 1, message } } }],
  });
  return job?.metadata?.name ?? "";
}
