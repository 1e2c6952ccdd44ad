import { expect, test } from "@jest/globals";
import { SystemClock } from "../base/system/system-clock.ts";
import { RoleBoard, roleText } from "./role-board.ts";

test("the logged text shows a change of role, or only the new reason", () => {
  const board = new RoleBoard(new SystemClock());
  const logged: string[] = [];
  board.onRole((state, previous) => logged.push(roleText(state, previous)));
  board.enter("Syncing", "starting");
  board.enter("Standby", "it follows");
  expect(logged).toEqual(["Syncing: starting", "Syncing -> Standby: it follows"]);
});
