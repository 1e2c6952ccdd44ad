/**
 * `node:http`, without an `import`: that evaluates every export, and one of them (WebSocket) loads
 * all of undici. Nothing here needs it, and it costs 13 MB of memory and a tenth of the startup
 * time (measured with Node 24).
 */
export const http = process.getBuiltinModule("node:http");
