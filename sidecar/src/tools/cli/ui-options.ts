import { Option, type Command } from "commander";
import type { FeedRequest } from "../ui/ui-types.ts";
import { port, sinceOption } from "./option-parsers.ts";

/** Declares what `ui` has in common with that of the kubectl plugin. */
export function addUi(program: Command): Command {
  return program
    .command("ui")
    .summary("show the members and the history in a browser")
    .description(
      "Serves one read-only page on 127.0.0.1 until Ctrl-C, and prints its address with a token. The page shows the members and a timeline of puts and deletes. A click on a deletion shows its keys and the command that plans an undo.",
    )
    .addOption(sinceOption())
    .option("--port <port>", "the port on 127.0.0.1; default: a free one", port);
}

/** Declares `metamaster ui`, without its action. */
export function addLocalUi(program: Command): Command {
  return addUi(program).addOption(new Option("--feed <request>").argParser(feedRequest).hideHelp());
}

/** Parses the value of `--feed`. Only the kubectl plugin passes it. */
function feedRequest(text: string): FeedRequest {
  const request: FeedRequest = JSON.parse(text);
  return request;
}
