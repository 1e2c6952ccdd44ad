import { expect, test } from "@jest/globals";
import { retryUntilDecided } from "./undo-command.ts";

const done = { at: 12, replaced: 11, epoch: 3 };

/** Each word is the answer of one attempt. The time is over after the last one. */
function decide(text: string): Promise<unknown> {
  const words = text.split(" ");
  const attempt = async (): Promise<object> => {
    const code = words.shift();
    if (code === "done") return { result: done };
    return code === "cut" ? {} : { error: { code, message: "m", hint: "h", details: done } };
  };
  return retryUntilDecided(attempt, async () => words.length > 0);
}

test.each(["done", "NotPrimary done", "cut UndoRepeated", "cut UndoRefused NotPrimary done"])(
  "the undo is reported once the log shows it: %s",
  async (answers) => {
    expect(await decide(answers)).toEqual(done);
  },
);

test.each([
  ["UndoFailed done", "(UndoFailed)"],
  ["cut UndoFailed done", "(UndoFailed)"],
  ["NotPrimary NotPrimary", "(NotPrimary)"],
  ["cut BucketUnavailable", "(UndoUnconfirmed)"],
  ["UndoUnconfirmed UndoRefused", "(UndoUnconfirmed)"],
])(
  "the old state is reported only if no attempt may still take effect: %s",
  async (answers, code) => {
    await expect(decide(answers)).rejects.toThrow(code);
  },
);
