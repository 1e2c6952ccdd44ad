import { expect, test } from "@jest/globals";
import { CHART, etcdChart, SAMPLES, type SavedRun } from "../../bench/src/chart/etcd-chart.ts";
import { textOf } from "./documents.ts";

test("the comparison with etcd shows the saved samples (else: make etcd-chart)", () =>
  expect(textOf(CHART)).toBe(etcdChart(JSON.parse(textOf(SAMPLES)) as SavedRun)));
