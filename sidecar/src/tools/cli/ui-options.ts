import { Option, type Command } from "commander";
import type { FeedRequest } from "../ui/ui-types.ts";
import { port, sinceOption } from "./option-parsers.ts";

/** Declares the command `ui` with the options that `metamaster` and the kubectl plugin share. */
export function addUi(program: Command): Command {
  return program
    .command("ui")
    .summary("show the members and the history in a browser")
    .description(
      "Serves a read-only web page on 127.0.0.1 until you press Ctrl-C, and prints its URL, which includes an access token. The page shows the members and a timeline of puts and deletes. Choose a moment to see the keys that were deleted before and after it, and the command that plans an undo.",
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
