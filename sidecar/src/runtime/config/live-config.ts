import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { Problems } from "../../base/problems.ts";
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

  /** Returns the current configuration, with the latest values from `settingsFile`. */
  get config(): LoadedConfig["config"] {
    return this.#loaded.config;
  }

  /** Returns the text of the configuration file, as it was read at the start. */
  get text(): string {
    return this.#loaded.document.text;
  }

  /**
   * Returns the values in use from `settingsFile`, and what is wrong with that file. Returns
   * undefined if none is configured.
   */
  get settings(): Settings | undefined {
    return this.#loaded.settings;
  }

  /**
   * Reads `settingsFile` every second and applies its changes, until `signal` aborts. Returns at
   * once if none is configured.
   */
  async run(problems: Problems, signal: AbortSignal): Promise<void> {
    if (this.settings === undefined) return;
    const work = (): Promise<void> => this.#reload();
    const task: Task = {
      source: "Files",
      name: "read the settings",
      work,
      pause: CHECK_MS,
      beginsWithPause: true,
    };
    await runTask(task, { ...this.#deps, problems }, signal);
  }

  /**
   * Reads `settingsFile` and updates the configuration. If a value has changed, it calls `onChange`
   * and logs the new values.
   */
  async #reload(): Promise<void> {
    const before = this.settings?.values;
    this.#loaded = await reloadSettings(this.#loaded);
    const changes = Object.entries(this.settings?.values ?? {})
      .filter(([name, value]) => before?.[name] !== value)
      .map(([name, value]) => `${name}=${String(value)}`);
    if (changes.length === 0) return;
    this.#deps.onChange(this.config);
    this.#deps.logger.info({}, `Applied new settings: ${changes.join(", ")}`);
  }
}
