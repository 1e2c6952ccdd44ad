import { estimatedCostUsd } from "../../sidecar/src/tools/cli/requests-text.ts";
import type { StoreLink } from "./store-link.ts";

const MONTH_SECONDS = 730 * 3600;

/** `puts` and `gets` are per second, and `usd` is per month. A listing costs as much as a PUT. */
export type RequestCosts = Readonly<Record<"puts" | "gets" | "usd", number>>;

/** Returns a function that tells the rate and the price of the link's requests since this call. */
export function watchRequests(link: StoreLink): () => RequestCosts {
  function count(): { readonly puts: number; readonly gets: number } {
    const { PUT = 0, POST = 0, LIST = 0, GET = 0, HEAD = 0 } = link.traffic().requests;
    return { puts: PUT + POST + LIST, gets: GET + HEAD };
  }

  const before = count();
  const startMs = performance.now();
  return () => {
    const after = count();
    const seconds = (performance.now() - startMs) / 1000;
    const puts = (after.puts - before.puts) / seconds;
    const gets = (after.gets - before.gets) / seconds;
    const usd = estimatedCostUsd({ puts: puts * MONTH_SECONDS, gets: gets * MONTH_SECONDS });
    return { puts, gets, usd };
  };
}
