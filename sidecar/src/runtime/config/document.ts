import { isMap, isPair, isScalar, LineCounter, parseDocument, type Document } from "yaml";
import { messageOf } from "../../base/errors.ts";
import { isObject } from "../../base/text/json.ts";
import type { Problem } from "./config-issues.ts";

const DEPTH_MAX = 20;

/**
 * A parsed YAML file that knows the line of every value. Syntax errors are listed in `problems` and
 * not thrown.
 */
export class ConfigDocument {
  readonly problems: readonly Problem[];
  /** The settings as they are written in the file. Empty if the file has problems. */
  readonly value: Record<string, unknown>;
  /** The content of the file. */
  readonly text: string;
  readonly #document: Document;
  readonly #lines = new LineCounter();

  constructor(file: string, text: string) {
    this.text = text;
    this.#document = parseDocument(text, {
      lineCounter: this.#lines,
      prettyErrors: false,
      stringKeys: true,
    });
    const problems: Problem[] = this.#document.errors.map(({ message, pos: [start] }) => ({
      path: "",
      line: this.#lines.linePos(start).line,
      message: `not valid YAML: ${message.split("\n")[0] ?? message}`,
    }));

    let value: unknown = {};
    if (problems.length === 0) {
      try {
        value = this.#document.toJS({ maxAliasCount: 50 }) ?? {};
      } catch (error) {
        problems.push({
          path: "",
          line: 1,
          message: `not valid YAML: ${messageOf(error)}`,
        });
      }
    }

    if (isObject(value)) {
      this.value = value;
    } else {
      this.value = {};
      problems.push({
        path: "",
        line: 1,
        message: "expected settings like `cluster: my-cluster`",
      });
    }
    this.problems = problems;
  }

  /** Returns whether the file itself sets the setting at `path`. */
  has(path: readonly PropertyKey[]): boolean {
    return this.#document.hasIn([...path]);
  }

  /**
   * Returns the line of the setting at `path`, or of the nearest section around it. Returns
   * undefined if the file has neither.
   */
  lineOf(path: readonly PropertyKey[]): number | undefined {
    for (let depth = Math.min(path.length, DEPTH_MAX); depth > 0; depth -= 1) {
      const offset = this.#offsetOf(path.slice(0, depth));
      if (offset !== undefined) return this.#lines.linePos(offset).line;
    }
    return undefined;
  }

  /**
   * Returns the character offset of the key or list item at `path`, or undefined if the file
   * doesn't have it.
   */
  #offsetOf(path: readonly PropertyKey[]): number | undefined {
    const key = path.at(-1);
    const parent: unknown =
      path.length === 1 ? this.#document.contents : this.#document.getIn(path.slice(0, -1), true);
    if (isMap(parent)) {
      const pair = parent.items.find(
        (item) => isPair(item) && isScalar(item.key) && item.key.value === key,
      );
      if (isScalar(pair?.key)) return pair.key.range?.[0];
    }

    const node: unknown = this.#document.getIn([...path], true);
    const range: unknown =
      typeof node === "object" && node !== null && "range" in node ? node.range : undefined;
    const offset: unknown = Array.isArray(range) ? range[0] : undefined;
    return typeof offset === "number" ? offset : undefined;
  }
}
