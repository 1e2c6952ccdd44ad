/** How the master's health is checked. With `None`, it is healthy while its process runs. */
export type HealthCheck =
  | { readonly type: "None" }
  /** Healthy: exit code 0 within the time-out. */
  | { readonly type: "Exec"; readonly command: readonly [string, ...string[]] }
  /** Healthy: status 200 to 399 within the time-out. Redirects are not followed. */
  | {
      readonly type: "Http";
      readonly url: string;
      readonly headers?: Readonly<Record<string, string>>;
      readonly acceptsAnyCertificate?: boolean;
    }
  | {
      readonly type: "Tcp";
      readonly host: string;
      readonly port: number;
      /**
       * The check closes its sending side, and the master has this long to send a byte or to close
       * the connection. Undefined: a connection is enough, as for Kubernetes' `tcpSocket`.
       */
      readonly reactionMs?: number;
      /** A master that doesn't react is healthy too, if it has accepted the connection by then. */
      readonly mayStaySilent?: boolean;
    };

/** The result of one health check. */
export interface Health {
  readonly ok: boolean;
  readonly reason: string;
  /** This run of the master has failed, and more checks would not change that. */
  readonly isFinal?: boolean;
}

/**
 * Runs one check. Never rejects; ends soon after `signal` aborts. `ownMs` returns how long the
 * master has had for its answer, if that is less than the elapsed time.
 */
export type HealthProbe = (signal: AbortSignal, ownMs?: () => number) => Promise<Health>;
