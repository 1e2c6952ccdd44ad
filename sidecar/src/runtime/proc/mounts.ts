import { readProcFile } from "../../base/system/proc-file.ts";

/** One line of /proc/self/mountinfo. */
export interface Mount {
  readonly id: string;
  /** The device of the file system. */
  readonly major: number;
  readonly minor: number;
  readonly point: string;
}

/** Lists the mounts that this process sees. */
export function mounts(): Mount[] {
  return readProcFile("/proc/self/mountinfo")
    .split("\n")
    .flatMap((line) => {
      const [id = "", , device = "", , escaped] = line.split(" ");
      const [major, minor] = device.split(":").map(Number);
      if (major === undefined || minor === undefined || escaped === undefined) return [];
      const point = escaped.replaceAll(/\\([0-7]{3})/g, (_, code: string) =>
        String.fromCodePoint(parseInt(code, 8)),
      );
      return [{ id, major, minor, point }];
    });
}
