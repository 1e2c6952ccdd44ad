import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { project } from "../docs/documents.ts";
import { PLAIN_ALERTS, plainAlerts } from "./plain-alerts.ts";

/** `make docs` runs this program. */
await writeFile(join(project, PLAIN_ALERTS), plainAlerts());
