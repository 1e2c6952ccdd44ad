import { writeFile } from "node:fs/promises";
import { operatorMetricsPage } from "./metrics/metrics-page.ts";

/** Generates the page of the operator's metrics. `make docs` runs this from the project's root. */
await writeFile("docs/reference/operator-metrics.md", await operatorMetricsPage());
