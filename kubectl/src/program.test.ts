import { expect, test } from "@jest/globals";
import { buildProgram, withOptionsLast } from "./program.ts";

test.each([
  ["-n default status meta", "status -n default meta"],
  ["--context=a --kubeconfig file -nb logs -f", "logs --context=a --kubeconfig file -nb -f"],
  ["status -n default", "status -n default"],
  ["-n a backup --context=b list meta", "backup list -n a --context=b meta"],
  ["backup --help", "backup --help"],
  ["--version", "--version"],
  ["-n default", "-n default"],
  ["", ""],
])("kubectl's options may stand before the command: %s", (text, expected) => {
  expect(withOptionsLast(text.split(" ")).join(" ")).toBe(expected);
});

test("`latest` shows the plan of a restore, but is refused with --yes", async () => {
  const program = buildProgram(async () => undefined, "0");
  for (const command of program.commands) command.configureOutput({ writeErr: () => undefined });
  const words = ["restore", "meta", "--in-place", "--backup", "latest"];
  await program.parseAsync(words, { from: "user" });
  await expect(program.parseAsync([...words, "--yes"], { from: "user" })).rejects.toThrow(
    "--yes needs the name or ID",
  );
});
