import { execFile } from "node:child_process";
import { promisify } from "node:util";

export const ARM64_COMPILER = "aarch64-linux-gnu-gcc";
export const ARM64_EMULATOR = "qemu-aarch64";
/** This directory has the dynamic loader and libc. */
export const ARM64_ROOT = "/usr/aarch64-linux-gnu";

/** Builds all of `sidecar/native` into `directory`. Returns the warnings and errors. */
export async function buildForArm64(directory: string): Promise<string> {
  const variables = [`CC=${ARM64_COMPILER}`, `NATIVE=${directory}`];
  // An outer make would pass on flags that make this one print.
  const env = { ...process.env, MAKEFLAGS: "", MAKELEVEL: "" };
  const { stdout, stderr } = await promisify(execFile)("make", ["native", ...variables], { env });
  return stdout + stderr;
}
