import { readFile, writeFile } from "node:fs/promises";
import { generatedFiles } from "./generated.ts";

// Writes the generated files. `make docs` runs this script in the root of the repository.
const files = generatedFiles(await readFile("install.yaml", "utf8"));
for (const [path, text] of Object.entries(files)) await writeFile(path, text);
