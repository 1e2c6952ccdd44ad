// Preloaded into a process, this resolves every host name to loopback. Not all systems do that for
// names such as `bucket.localhost`.
import dns from "node:dns";

const { lookup } = dns;
const { lookup: lookupAsync } = dns.promises;
dns.lookup = (_host, ...rest) => lookup("127.0.0.1", ...rest);
dns.promises.lookup = (_host, options) => lookupAsync("127.0.0.1", options);
