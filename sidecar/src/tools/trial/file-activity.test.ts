import { expect, test } from "@jest/globals";
import { FileActivity } from "./file-activity.ts";
import type { Survey } from "./survey.ts";

/** `events`: w is a write, s a sync, c the first client, and | a sample. */
test.each([
  ["ws|ws|ws||", 3, 0],
  ["w|sw|sw|s|", 3, 0],
  ["w|w|w||", 3, 3],
  ["w|w|w|sw|w||", 5, 4],
  ["wsw||", 1, 1],
  ["w||||||cwsws||", 1, 0],
  ["w||||||cw||", 1, 1],
  ["|wc|ws||", 1, 0],
])("after %s, %i changes are counted and %i had no sync", (events, changes, unsynced) => {
  let [version, hasClients] = [0, false];
  const files = (): Survey =>
    new Map([["db/7.log", { kind: "file", bytes: 1, allocatedBytes: 1, version: `${version}` }]]);
  const activity = new FileActivity(files());
  for (const event of events) {
    if (event === "w") version++;
    if (event === "s") activity.synced("db/7.log", `${version}`);
    if (event === "c") hasClients = true;
    if (event === "|") activity.sample(files(), { isListening: true, hasClients });
  }
  expect(activity.files).toEqual([{ path: "db/*.log", changes, unsynced }]);
});
