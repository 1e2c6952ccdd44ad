// When the default alerts of kube-prometheus (August 2026) have a reason, for each kind of object
// that the chart or the operator creates. An alert is active here at once, without its waiting time.
//
// general-alerts.ts adds those about scrapes. The other alerts are about nodes, the control plane,
// the monitoring stack, the sum of all workloads, and kinds that we don't create: DaemonSets, Jobs,
// autoscalers and quotas. KubePersistentVolumeFillingUp and KubePersistentVolumeInodesFillingUp
// depend on the master's data, and the kubelet doesn't measure the volumes of the test cluster.

export interface Series {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

/** The value of a metric for one object, summed over the series whose labels match. */
type Read = (metric: string, labels?: Readonly<Record<string, RegExp>>) => number;

interface Kind {
  /** The label that names an object. It is also the middle of each metric's name. */
  readonly label: string;
  readonly rules: Readonly<Record<string, (read: Read) => boolean>>;
}

/** kube-state-metrics has no series of these while there is nothing to report. */
const SPARSE = /waiting_reason|resource_limits/;

const KINDS: readonly Kind[] = [
  {
    label: "pod",
    rules: {
      KubePodCrashLooping: (read) =>
        read("container_status_waiting_reason", { reason: /^CrashLoopBackOff$/ }) > 0,
      KubeContainerWaiting: (read) =>
        read("container_status_waiting_reason", { reason: /^(?!CrashLoopBackOff$)/ }) > 0,
      KubePodNotReady: (read) =>
        read("status_phase", { phase: /Pending|Unknown/ }) > 0 ||
        (read("status_phase", { phase: /Running/ }) > 0 &&
          read("status_ready", { condition: /true/ }) === 0),
      // Only a container with a limit can be throttled.
      CPUThrottlingHigh: (read) =>
        read("container_resource_limits", { resource: /cpu/ }) > 0 ||
        read("init_container_resource_limits", { resource: /cpu/ }) > 0,
    },
  },
  {
    label: "statefulset",
    rules: {
      KubeStatefulSetReplicasMismatch: (read) => read("status_replicas_ready") !== read("replicas"),
      KubeStatefulSetGenerationMismatch: (read) =>
        read("status_observed_generation") !== read("metadata_generation"),
      // It also needs two revisions. With the strategy OnDelete they differ after any change.
      KubeStatefulSetUpdateNotRolledOut: (read) =>
        read("status_replicas_updated") !== read("replicas"),
    },
  },
  {
    label: "deployment",
    rules: {
      KubeDeploymentGenerationMismatch: (read) =>
        read("status_observed_generation") !== read("metadata_generation"),
      KubeDeploymentReplicasMismatch: (read) =>
        read("status_replicas_available") < read("spec_replicas"),
      KubeDeploymentRolloutStuck: (read) =>
        read("status_condition", { condition: /Progressing/, status: /false/ }) > 0,
    },
  },
  {
    label: "poddisruptionbudget",
    rules: {
      KubePdbNotEnoughHealthyPods: (read) =>
        read("status_current_healthy") < read("status_desired_healthy"),
    },
  },
  {
    label: "persistentvolume",
    rules: {
      KubePersistentVolumeErrors: (read) => read("status_phase", { phase: /Failed|Pending/ }) > 0,
    },
  },
];

/** Each alert with its object. Throws if there is no object of a kind, or a metric is missing. */
export function activeAlerts(all: readonly Series[]): string[] {
  return KINDS.flatMap(({ label, rules }) => {
    const prefix = `kube_${label}_`;
    const ofKind = all.filter(({ name }) => name.startsWith(prefix));
    if (ofKind.length === 0) throw new Error(`There is no ${label}`);
    return [...Map.groupBy(ofKind, ({ labels }) => labels[label])].flatMap(([object, series]) => {
      const read: Read = (metric, wanted = {}) => {
        const found = series.filter(({ name }) => name === prefix + metric);
        if (found.length === 0 && !SPARSE.test(metric)) {
          throw new Error(`${object} has no metric ${prefix}${metric}`);
        }
        const matches = ({ labels }: Series): boolean =>
          Object.entries(wanted).every(([key, pattern]) => pattern.test(labels[key] ?? ""));
        return found.filter(matches).reduce((sum, { value }) => sum + value, 0);
      };
      return Object.entries(rules).flatMap(([alert, holds]) =>
        holds(read) ? `${alert} ${object}` : [],
      );
    });
  });
}

export function parseSeries(metrics: string): readonly Series[] {
  return [...metrics.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)].map(
    ([, name = "", all = "", value]) => ({
      name,
      labels: Object.fromEntries(
        [...all.matchAll(/(\w+)="([^"]*)"/g)].map(([, label = "", text = ""]) => [label, text]),
      ),
      value: Number(value),
    }),
  );
}
