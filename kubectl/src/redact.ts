import { CONFIG_ANNOTATION } from "../../api/src/labels.ts";
import { withoutSecrets } from "../../sidecar/src/bucket/store-errors.ts";
import { isObject } from "../../sidecar/src/base/text/json.ts";

const REMOVED = "***";

/** The string fields of a pod's spec that are shown. Any other field may hold a secret. */
const SHOWN_FIELDS: ReadonlySet<string> = new Set(
  `accessModes add apiVersion claimName creationTimestamp dnsPolicy drop effect fieldPath hostname
  image imagePullPolicy key kind medium mountPath name nodeName operator path port preemptionPolicy
  priorityClassName protocol restartPolicy runtimeClassName scheme schedulerName secretName
  serviceAccount serviceAccountName sizeLimit subdomain subPath terminationMessagePath
  terminationMessagePolicy topologyKey type values whenUnsatisfiable workingDir`.split(/\s+/),
);
/** The parts of a pod's spec that are shown with all their fields. */
const SHOWN_SECTIONS = /^(?:labels|matchLabels|nodeSelector|resources|tolerations)$/;
/** Maps whose keys a user chooses. */
const FREE_MAPS = /^(?:annotations|volumeAttributes|options)$/;
const SHOWN_ANNOTATIONS =
  /^metamaster\.io\/(?:applied|canary|fenced-by|held-by|move-to|new-volume|quarantine|restarted-at|scheme|settings|switchover-\w+|template|volume-outdated)$|^(?:pv|volume(?:\.beta)?)\.kubernetes\.io\/|\/default-container$/;
/** Annotations that the operator or kubectl make from a spec. */
const COPIES = /^metamaster\.io\/|last-applied-configuration$/;

/** Values that are shown unless their name suggests a secret: paths, and the operator's arguments. */
const HARMLESS =
  /^(?:\/[a-z_./-]*|\/v1\/[a-z-]+(?:\?type=[a-z]+)?|sidecar|watchdog|master|preload|startup|liveness|readiness)$/;
const OPTION = /^(?:--[a-z][\w.-]*|-[a-z])(?==|$)/i;
const SECRET_NAME = /pass|pwd|secret|token|key|auth|credential/i;
/** The minimum length of a value to remove from logs. Shorter ones are common words and numbers. */
const VALUE_CHARS_MIN = 6;
/** The same minimum for a value whose name suggests a secret. */
const SECRET_CHARS_MIN = 3;

/** Secrets that are recognized by their format, wherever they are. */
const SECRET_FORMATS: readonly RegExp[] = [
  /-----BEGIN [A-Z ]*PRIVATE KEY-----[^]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g,
  /\beyJ[\w-]{8,}\.[\w-]+\.[\w-]*/g,
  /\b(?:AKIA|ASIA)[A-Z0-9]{16}\b/g,
  /(?<=\bBasic\s+)[\w+/=]{8,}/gi,
  /(?<=--?[\w-]*(?:password|secret|token|access-key|api-key)\s+)[^\s"-][^\s"]*/gi,
];

/** Receives the strings that a walk through a Kubernetes object finds. */
interface Visitor {
  /** Is called for a string that may be shown, and returns the text to put in its place. */
  readonly show: (text: string) => string;
  /** Is called for a string that is masked, with the name of its option, variable or field. */
  readonly hide: (text: string, name: string) => void;
}

/**
 * Removes secrets from Kubernetes objects and from text, for a bug report. In pod specs,
 * environment variables and annotations, it shows only what is known to be harmless. It also
 * removes the values that it hides there from all other text, because a program may log its
 * arguments, for example.
 */
export class Redactor {
  /** Matches the values to remove from text. */
  readonly #hidden: RegExp;

  /** Collects the values to hide from `objects`, which must include all that may hold a secret. */
  constructor(objects: unknown) {
    const shown = new Set<string>();
    const found: Value[] = [];
    redactOutsideSpec(objects, "", {
      show: (text) => {
        shown.add(text);
        return text;
      },
      hide: (text, name) => {
        found.push(...valuesIn(text, name));
      },
    });

    const values = found
      .filter(({ text, isSecret }) =>
        isSecret
          ? text.length >= SECRET_CHARS_MIN
          : text.length >= VALUE_CHARS_MIN && !shown.has(text) && !HARMLESS.test(text),
      )
      .flatMap(({ text }) => [text, JSON.stringify(text).slice(1, -1)]);

    const patterns = [...new Set(values)].toSorted((a, b) => b.length - a.length).map(patternOf);
    // `(?!)` matches nothing.
    this.#hidden = new RegExp(patterns.join("|") || "(?!)", "g");
  }

  /** Returns a copy of a Kubernetes object in which possible secrets are masked or left out. */
  object(value: unknown): unknown {
    return redactOutsideSpec(value, "", { show: (text) => this.text(text), hide: () => undefined });
  }

  /**
   * Returns the text with `***` in place of the collected values, and of anything that has the
   * format of a secret.
   */
  text(text: string): string {
    let result = text.replaceAll(this.#hidden, REMOVED);
    for (const form of SECRET_FORMATS) result = result.replaceAll(form, REMOVED);
    return withoutSecrets(result);
  }
}

/**
 * Returns a redacted copy of the value of the field `key`, outside a pod's spec. Strings go to
 * `visitor.show`, because the fields of Kubernetes and of our schema hold no secret unless a
 * message quotes one. Pod specs, `env` and annotations get the stricter rules of `redactInSpec`,
 * and `managedFields` is left out.
 */
function redactOutsideSpec(value: unknown, key: string, visitor: Visitor): unknown {
  if (typeof value === "string") return visitor.show(value);
  const isPodSpec = key === "spec" && isObject(value) && "containers" in value;
  if (isPodSpec || key === "env" || key === "annotations") return redactInSpec(value, key, visitor);
  if (Array.isArray(value)) return value.map((each) => redactOutsideSpec(each, key, visitor));
  if (!isObject(value)) return value;
  return mapFields(value, (name, each) =>
    name === "managedFields" ? undefined : redactOutsideSpec(each, name, visitor),
  );
}

/**
 * Returns a redacted copy of the value of the field `key` in a pod's spec, in `env` or in
 * annotations. Strings are masked and reported to `visitor.hide`, unless they are known to be
 * harmless.
 */
function redactInSpec(value: unknown, key: string, visitor: Visitor): unknown {
  if (typeof value === "string") {
    return SHOWN_FIELDS.has(key) ? visitor.show(value) : maskUnlessHarmless(value, key, visitor);
  }
  if (Array.isArray(value)) {
    return value.map((each: unknown, index) =>
      typeof each === "string" && (key === "args" || key === "command")
        ? redactArgument(each, String(value[index - 1] ?? ""), visitor)
        : redactInSpec(each, key, visitor),
    );
  }
  if (!isObject(value)) return value;

  return mapFields(value, (name, each) => {
    if (typeof each !== "string") {
      return SHOWN_SECTIONS.test(name)
        ? redactOutsideSpec(each, name, visitor)
        : redactInSpec(each, name, visitor);
    }
    if (FREE_MAPS.test(key)) return redactMapValue(name, each, visitor);
    // Environment variables and HTTP headers are pairs of `name` and `value`.
    if (name === "value") return maskUnlessHarmless(each, String(value["name"]), visitor);
    return key === "httpGet" && name === "path"
      ? maskUnlessHarmless(each, name, visitor)
      : redactInSpec(each, name, visitor);
  });
}

/**
 * Returns the redacted value of an annotation, or of an entry in another map with user-chosen keys.
 * Returns undefined for an annotation that may copy a spec: kubectl's last applied configuration,
 * and those of ours that are not known to be harmless. If its value is JSON, the strings in it are
 * still reported to `visitor`.
 */
function redactMapValue(name: string, value: string, visitor: Visitor): string | undefined {
  if (SHOWN_ANNOTATIONS.test(name)) return visitor.show(value);
  // Leave out the section `probes`, because it has the HTTP headers of the master's probes.
  if (name === CONFIG_ANNOTATION) {
    return visitor.show(value.replace(/^probes:\n(?: .*\n|\n)*/m, ""));
  }
  if (!COPIES.test(name)) return maskUnlessHarmless(value, name, visitor);

  try {
    // An older version of the spec may have other secrets.
    redactOutsideSpec(JSON.parse(value), "", visitor);
  } catch {
    // The value is not JSON. It is left out in any case.
  }
  return undefined;
}

/**
 * Returns a command-line argument with its value masked by `maskUnlessHarmless`, but keeps the name
 * of an option. `before` is the previous argument, which may be the option that the value belongs
 * to.
 */
function redactArgument(text: string, before: string, visitor: Visitor): string {
  const option = OPTION.exec(text)?.[0];
  const name = before.startsWith("-") && !before.includes("=") ? before : "";
  if (option === undefined) return maskUnlessHarmless(text, name, visitor);
  return option === text
    ? text
    : `${option}=${maskUnlessHarmless(text.slice(option.length + 1), option, visitor)}`;
}

/**
 * Reports the text to `visitor.hide` and returns `***`. Returns the text itself instead if it is
 * empty, or if it is known to be harmless and `name` doesn't suggest a secret.
 */
function maskUnlessHarmless(text: string, name: string, visitor: Visitor): string {
  if (text === "" || (HARMLESS.test(text) && !SECRET_NAME.test(name))) return text;
  visitor.hide(text, name);
  return REMOVED;
}

/** A string that may have to be removed from logs. */
interface Value {
  readonly text: string;
  /** True if the name of its option, variable or field suggests a secret. */
  readonly isSecret: boolean;
}

/**
 * Lists the possible secrets in a hidden text: the whole text, and its words and option values. The
 * parts matter because the text may be a script, a URL or a configuration file.
 */
function valuesIn(text: string, name: string): Value[] {
  const values = [{ text, isSecret: SECRET_NAME.test(name) }];
  // A coarse and a fine split, because a secret may contain any of these characters.
  for (const separators of [/[\s"']+/, /[\s"'`=:;,&|?@(){}<>]+/]) {
    const words = text.split(separators);
    for (const [index, word] of words.entries()) {
      const isSecret = SECRET_NAME.test(words[index - 1] ?? name);
      const equals = word.indexOf("=");
      if (equals > 0) {
        values.push({
          text: word.slice(equals + 1),
          isSecret: SECRET_NAME.test(word.slice(0, equals)),
        });
      } else if (/^-[^-]/.test(word)) {
        values.push({ text: word.slice(2), isSecret });
      } else if (!word.startsWith("--")) {
        values.push({ text: word, isSecret });
      }
    }
  }
  return values;
}

/** Returns a regular expression's source that matches `value`, a short one only as a whole word. */
function patternOf(value: string): string {
  const escaped = value.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  return value.length < VALUE_CHARS_MIN ? `(?<![A-Za-z0-9])${escaped}(?![A-Za-z0-9])` : escaped;
}

/** Returns an object with the same keys as `record`, and each value transformed by `map`. */
function mapFields(
  record: Readonly<Record<string, unknown>>,
  map: (name: string, value: unknown) => unknown,
): unknown {
  return Object.fromEntries(Object.entries(record).map(([name, each]) => [name, map(name, each)]));
}
