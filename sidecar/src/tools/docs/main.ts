import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { referencePages } from "./pages.ts";

// Writes the generated pages. `make docs` runs this script in the root of the repository.
const folder = join("docs", "reference");
await mkdir(folder, { recursive: true });
for (const [name, text] of Object.entries(await referencePages())) {
  await writeFile(join(folder, name), text);
}
