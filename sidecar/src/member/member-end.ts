import type { MasterExit } from "./master.ts";

/** How `Member.run` has ended. */
export type MemberEnd =
  /**
   * `unshipped`: the last writes could not be made durable in time. They stay on the disk, and the
   * next start ships them.
   */
  | {
      readonly reason: "Stopped";
      readonly masterExit: MasterExit | undefined;
      readonly unshipped: boolean;
    }
  /** A forced stop, while the master can't be killed. */
  | {
      readonly reason: "MasterWillNotDie";
      readonly masterExit: undefined;
      readonly unshipped: boolean;
    };
