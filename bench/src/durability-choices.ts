/** What the group `durability` compares, for the benchmark and for the chart of its results. */
import { pipelinedWrites, read, write } from "./kvrocks/kvrocks-load.ts";

/** One way to configure MetaMaster. */
export interface Choice {
  readonly name: string;
  readonly durability: "Async" | "OnReply" | "OnSync";
  readonly waitFor: "Standby" | "Bucket";
}

function choice(durability: Choice["durability"], waitFor: Choice["waitFor"]): Choice {
  return { name: `${durability}/${waitFor}`, durability, waitFor };
}

export const OWN_REPLICAS = "Kvrocks' own replicas";
/** The choice that streams writes to the successor, and holds back no reply. */
export const STREAMING = choice("Async", "Standby");
export const CHOICES: readonly Choice[] = [
  STREAMING,
  choice("Async", "Bucket"),
  choice("OnReply", "Standby"),
  choice("OnReply", "Bucket"),
  choice("OnSync", "Standby"),
  choice("OnSync", "Bucket"),
];

/** The loads whose rates are measured. A pipeline has 100 writes. */
export const LOADS = {
  write1: { title: "writes of 1 client", request: write, clients: 1, isBesideWriter: false },
  write50: { title: "writes of 50 clients", request: write, clients: 50, isBesideWriter: false },
  read1: { title: "reads of 1 client", request: read, clients: 1, isBesideWriter: true },
  read50: { title: "reads of 50 clients", request: read, clients: 50, isBesideWriter: true },
  pipeline: {
    title: "pipelined writes of 1 client",
    request: pipelinedWrites(100),
    clients: 1,
    isBesideWriter: false,
  },
} as const;

export type LoadName = keyof typeof LOADS;

/**
 * The samples of one choice: the rate of each load, the requests with 50 writers (`busy`) and with
 * one steady writer, the sidecar's CPU and memory, and the writes lost with each machine.
 */
export type Figures = Readonly<
  Record<
    LoadName | "busyPuts" | "busyUsd" | "steadyPuts" | "steadyCores" | "peakBytes" | "lostMs",
    number[]
  >
>;
