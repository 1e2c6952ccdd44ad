import { bench } from "./bench-fixture.ts";

/** Calls the barrier until the directories have settled, and a survey has permitted short rounds. */
export function untilPermitted(): Promise<void> {
  return bench.until(async () => {
    await bench.barrier();
    return bench.shipper.changingFiles().length > 0;
  });
}
