import { mkdir } from "node:fs/promises";
import { join, resolve } from "node:path";
import { IMAGE, buildImages, MASTER_IMAGE } from "./images.ts";

/** Writes both images to an archive, once for all cluster tests. */
const folder = resolve(process.argv[2] ?? ".cache/images");
const archive = join(folder, "images.tar");
await mkdir(folder, { recursive: true });
await buildImages(archive);
process.stdout.write(`${IMAGE} and ${MASTER_IMAGE}: ${archive}\n`);
