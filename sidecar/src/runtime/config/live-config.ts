import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import type { Logger } from "../../base/logger.ts";
import { reloadSettings, type LoadedConfig } from "./load-config.ts";
import type { Settings } from "./settings-file.ts";

const CHECK_MS = 1000;

export interface LiveConfigDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onChange: (config: LoadedConfig["config"]) => void;
}

/** The configuration of a running member, which follows its `settingsFile`. */
export class LiveConfig {
  readonly #deps: LiveConfigDeps;
  #loaded: LoadedConfig;

  constructor(loaded: LoadedConfig, deps: LiveConfigDeps) {
    this.#loaded = loaded;
    this.#deps = deps;
  }

  get config(): LoadedConfig["config"] {
    return this.#loaded.config;
  }

  /** Undefined without a `settingsFile`. */
  get settings(): Settings | undefined {
    return this.#loaded.settings;
  }

  /** Returns when `signal` aborts. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, logger, onChange } = this.#deps;
    if (this.settings === undefined) return;
    while (await pause(clock, CHECK_MS, signal)) {
      const before = this.settings.values;
      this.#loaded = await reloadSettings(this.#loaded);
      const changes = Object.entries(this.settings.values)
        .filter(([name, value]) => before[name] !== value)
        .map(([name, value]) => `${name}=${String(value)}`);
      if (changes.length === 0) continue;
      onChange(this.config);
      logger.info({}, `Applied new settings: ${changes.join(", ")}`);
    }
  }
}
