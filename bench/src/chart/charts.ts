import { OWN_REPLICAS } from "../durability-choices.ts";
import { durabilityChart } from "./durability-chart.ts";
import { etcdChart } from "./etcd-chart.ts";

/** The page whose table `durabilityTable` fills. */
export const PERFORMANCE_PAGE = "docs/performance.md";
export const DURABILITY_SAMPLES = "bench/durability-samples.json";

/** The charts in the documentation. A run has the samples of one if it has a row named `firstRow`. */
export const CHARTS = [
  {
    image: "docs/images/etcd.svg",
    samples: "bench/etcd-samples.json",
    firstRow: "durable rows a second with Standby, 1 client",
    draw: etcdChart,
  },
  {
    image: "docs/images/durability.svg",
    samples: DURABILITY_SAMPLES,
    firstRow: OWN_REPLICAS,
    draw: durabilityChart,
  },
];

/** Matches the rows below the header of the page's table of durability choices. */
export const DURABILITY_ROWS = /(?<=^\| Replication .*\n\| -.*\n)(\|.*\n)*/m;
