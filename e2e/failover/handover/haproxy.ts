import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { GuardedProcess } from "../../servers/guarded-process.ts";
import { freePort } from "../../tools/free-port.ts";

/** A member as a load balancer sees it. Both ports are on 127.0.0.1. */
export interface Backend {
  readonly name: string;
  readonly proxyPort: number;
  readonly httpPort: number;
}

export interface Balancer {
  readonly port: number;
  readonly end: () => Promise<void>;
}

/**
 * Starts HAProxy with the tutorial's configuration, in which only the addresses are replaced. The
 * current directory must be that of the repository.
 */
export async function startHaproxy(root: string, backends: readonly Backend[]): Promise<Balancer> {
  const tutorial = readFileSync("docs/guides/without-kubernetes.md", "utf8");
  const section = /^listen kvrocks\n[^]*?(?=^ {2}server )/m.exec(tutorial)?.[0];
  if (section === undefined) throw new Error("The tutorial has no configuration of HAProxy.");

  const port = await freePort();
  const servers = backends.map(
    ({ name, proxyPort, httpPort }) => `  server ${name} 127.0.0.1:${proxyPort} port ${httpPort}\n`,
  );
  const directory = mkdtempSync(join(root, "haproxy-"));
  const file = join(directory, "haproxy.cfg");
  const listen = section.replace("bind :6666", `bind 127.0.0.1:${port}`);
  writeFileSync(file, `global\n  maxconn 400\n${listen}${servers.join("")}`);
  const server = await GuardedProcess.start(
    ["/usr/sbin/haproxy", "-db", "-f", file],
    {},
    directory,
  );
  return { port, end: () => server.stop("remove") };
}
