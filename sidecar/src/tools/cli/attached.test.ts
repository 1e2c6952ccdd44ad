import { EventEmitter } from "node:events";
import { expect, test } from "@jest/globals";
import { watchAttached } from "./attached.ts";

function attach(command: string, freeMiB: number) {
  let next: (() => void) | undefined;
  const state = { freeMiB, input: new EventEmitter(), ended: [] as string[], pass };
  watchAttached(command, {
    clock: { after: (_ms, action) => ((next = action), { cancel: () => undefined }) },
    input: state.input,
    freeBytes: () => state.freeMiB * 2 ** 20,
    end: ({ code }) => state.ended.push(code),
  });
  return state;

  function pass(seconds: number): void {
    for (let check = 0; check < seconds * 10 && state.ended.length === 0; check++) next?.();
  }
}

test.each(["end", "error"])("a command ends with the event %s of its input", (event) => {
  const { input, ended } = attach("changes", 800);
  input.emit(event, new Error("reset"));
  expect(ended).toEqual(["Interrupted"]);
});

test("a command ends after a minute without a heartbeat", () => {
  const { input, ended, pass } = attach("changes", 800);
  pass(50);
  input.emit("data", "\n");
  pass(50);
  expect(ended).toEqual([]);
  pass(11);
  expect(ended).toEqual(["Interrupted"]);
});

test.each([
  ["changes", 150, 150, ["MemoryLow"]],
  ["ui", 150, 150, ["MemoryLow"]],
  ["restore", 150, 150, []],
  ["changes", 300, 100, []],
  ["changes", 300, 50, ["MemoryLow"]],
  ["restore", 300, 50, ["MemoryLow"]],
])("%s leaves memory to the member: %d MiB free, then %d", (command, first, later, expected) => {
  const state = attach(command, first);
  state.freeMiB = later;
  state.pass(1);
  expect(state.ended).toEqual(expected);
});
