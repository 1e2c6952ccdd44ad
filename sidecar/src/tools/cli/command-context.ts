import type { ConfigSource, LoadedConfig } from "../../runtime/config/load-config.ts";
import { DEFAULT_CONFIG_FILE, loadConfig } from "../../runtime/config/load-config.ts";
import type { Logger } from "../../base/logger.ts";
import type { System } from "../../runtime/app/system.ts";
import { Console, type OutputFormat, type Streams } from "./console.ts";
import { ProgressView } from "./progress-view.ts";

/** Options that every command takes. */
export interface CommonOptions {
  readonly config?: string;
  readonly set?: readonly string[];
  readonly output: OutputFormat;
  readonly verbose?: boolean;
}

/** What the command line gets from its process. Tests pass their own. */
export interface CliEnvironment {
  readonly streams: Streams;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly system: System;
  /** Aborted by SIGINT, SIGTERM or SIGHUP, unless the command handles these signals itself. */
  readonly signal: AbortSignal;
}

/** Gives a command its output, its logger, its configuration and its abort signal. */
export class CommandContext {
  readonly console: Console;
  readonly system: System;
  readonly signal: AbortSignal;
  readonly logger: Logger;
  readonly #options: CommonOptions;
  readonly #environment: CliEnvironment["environment"];

  constructor(environment: CliEnvironment, options: CommonOptions) {
    this.console = new Console(environment.streams, {
      format: options.output,
      verbose: options.verbose ?? false,
    });
    this.system = environment.system;
    this.signal = environment.signal;
    this.#options = options;
    this.#environment = environment.environment;
    this.logger = consoleLogger(this.console, options.verbose ?? false);
  }

  /**
   * Returns where the configuration comes from: the file's path, the values of `--set`, and the
   * environment variables. The path is that of `--config`, else `$METAMASTER_CONFIG`, else the
   * default.
   */
  get configSource(): ConfigSource {
    return {
      file: this.#options.config ?? this.#environment["METAMASTER_CONFIG"] ?? DEFAULT_CONFIG_FILE,
      assignments: this.#options.set ?? [],
      environment: this.#environment,
    };
  }

  /** Reads and validates the configuration. Each call reads the file again. */
  async config(): Promise<LoadedConfig> {
    return await loadConfig(this.configSource);
  }

  /** Creates a progress display on standard error: a bar on a terminal, and lines elsewhere. */
  progress(): ProgressView {
    const line = (text: string): void => this.console.note(text);
    const draw = (text: string): void => this.console.writeRaw(text);
    return new ProgressView(this.system.clock, this.console.isTerminal ? { line, draw } : { line });
  }
}

/**
 * Creates a logger that prints messages to standard error, without their fields. Unless `verbose`
 * is set it prints only warnings and errors, because a user is waiting for the result.
 */
function consoleLogger(console: Console, verbose: boolean): Logger {
  return {
    debug: (_fields, message) => {
      if (verbose) console.note(`debug: ${message}`);
    },
    info: (_fields, message) => {
      if (verbose) console.note(message);
    },
    warn: (_fields, message) => console.note(`warning: ${message}`),
    error: (_fields, message) => console.note(`error: ${message}`),
  };
}
