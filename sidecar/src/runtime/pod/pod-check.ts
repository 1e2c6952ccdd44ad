import { MACHINE_NAMESPACE, pidNamespace } from "../proc/processes.ts";

/** What a person who gets a reason from `notInPodReason` should do. */
export const NOT_IN_POD_HINT =
  "Outside a pod, use `metamaster run`. In a pod of your own, set `shareProcessNamespace: true` and no `hostPID`.";

/**
 * Returns why the sidecar and the watchdog must not run here, or undefined in a pod with its own
 * PID namespace. Both kill every process that uses a database, and outside such a pod that could be
 * another program.
 */
export function notInPodReason(
  environment: NodeJS.ProcessEnv,
  namespace = pidNamespace(),
): string | undefined {
  // The kubelet sets it in every container.
  if ((environment["KUBERNETES_SERVICE_HOST"] ?? "") === "") {
    return "KUBERNETES_SERVICE_HOST is not set";
  }
  return namespace === MACHINE_NAMESPACE ? "it can see all processes of the machine" : undefined;
}
