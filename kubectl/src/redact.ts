import { CONFIG_ANNOTATION } from "../../api/src/labels.ts";
import { withoutSecrets } from "../../sidecar/src/bucket/store-errors.ts";
import { isObject } from "../../sidecar/src/base/text/json.ts";

const REMOVED = "***";

/** The texts of a pod's spec that are shown. Any other may hold a secret. */
const SHOWN_FIELDS: ReadonlySet<string> = new Set(
  `accessModes add apiVersion claimName creationTimestamp dnsPolicy drop effect fieldPath hostname
  image imagePullPolicy key kind medium mountPath name nodeName operator path port preemptionPolicy
  priorityClassName protocol restartPolicy runtimeClassName scheme schedulerName secretName
  serviceAccount serviceAccountName sizeLimit subdomain subPath terminationMessagePath
  terminationMessagePolicy topologyKey type values whenUnsatisfiable workingDir`.split(/\s+/),
);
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
/** Shorter values are also common words and numbers, so they stay in logs. */
const VALUE_CHARS_MIN = 6;
const SECRET_CHARS_MIN = 3;

/** Secrets that are recognized by their format, wherever they are. */
const forms: readonly RegExp[] = [
  /-----BEGIN [A-Z ]*PRIVATE KEY-----[^]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g,
  /\beyJ[\w-]{8,}\.[\w-]+\.[\w-]*/g,
  /\b(?:AKIA|ASIA)[A-Z0-9]{16}\b/g,
  /(?<=\bBasic\s+)[\w+/=]{8,}/gi,
  /(?<=--?[\w-]*(?:password|secret|token|access-key|api-key)\s+)[^\s"-][^\s"]*/gi,
];

interface Visitor {
  readonly show: (text: string) => string;
  /** `name`: of the option, variable or field. */
  readonly hide: (text: string, name: string) => void;
}

/**
 * Removes secrets from Kubernetes objects and from text. Of pod specs, variables and annotations it
 * shows only what is known to be harmless. What it hides there it also removes from all text, for
 * example where a program logs its arguments.
 */
export class Redactor {
  readonly #hidden: RegExp;

  /** `objects`: all that may hold a secret. */
  constructor(objects: unknown) {
    const shown = new Set<string>();
    const found: Value[] = [];
    outsideSpec(objects, "", {
      show: (text) => {
        shown.add(text);
        return text;
      },
      hide: (text, name) => void found.push(...valuesIn(text, name)),
    });
    const values = found
      .filter(({ text, isSecret }) =>
        isSecret
          ? text.length >= SECRET_CHARS_MIN
          : text.length >= VALUE_CHARS_MIN && !shown.has(text) && !HARMLESS.test(text),
      )
      .flatMap(({ text }) => [text, JSON.stringify(text).slice(1, -1)]);
    const patterns = [...new Set(values)].toSorted((a, b) => b.length - a.length).map(patternOf);
    this.#hidden = new RegExp(patterns.join("|") || "(?!)", "g");
  }

  object(value: unknown): unknown {
    return outsideSpec(value, "", { show: (text) => this.text(text), hide: () => undefined });
  }

  text(text: string): string {
    let result = text.replaceAll(this.#hidden, REMOVED);
    for (const form of forms) result = result.replaceAll(form, REMOVED);
    return withoutSecrets(result);
  }
}

/** The fields of Kubernetes and of our schema, which hold no secret unless a message quotes one. */
function outsideSpec(value: unknown, key: string, visitor: Visitor): unknown {
  if (typeof value === "string") return visitor.show(value);
  const isPodSpec = key === "spec" && isObject(value) && "containers" in value;
  if (isPodSpec || key === "env" || key === "annotations") return inSpec(value, key, visitor);
  if (Array.isArray(value)) return value.map((each) => outsideSpec(each, key, visitor));
  if (!isObject(value)) return value;
  return mapFields(value, (name, each) =>
    name === "managedFields" ? undefined : outsideSpec(each, name, visitor),
  );
}

function inSpec(value: unknown, key: string, visitor: Visitor): unknown {
  if (typeof value === "string")
    return SHOWN_FIELDS.has(key) ? visitor.show(value) : hidden(value, key, visitor);
  if (Array.isArray(value))
    return value.map((each: unknown, index) =>
      typeof each === "string" && (key === "args" || key === "command")
        ? argument(each, String(value[index - 1] ?? ""), visitor)
        : inSpec(each, key, visitor),
    );
  if (!isObject(value)) return value;
  return mapFields(value, (name, each) => {
    if (typeof each !== "string")
      return (SHOWN_SECTIONS.test(name) ? outsideSpec : inSpec)(each, name, visitor);
    if (FREE_MAPS.test(key)) return mapValue(name, each, visitor);
    // Variables and HTTP headers.
    if (name === "value") return hidden(each, String(value["name"]), visitor);
    return key === "httpGet" && name === "path"
      ? hidden(each, name, visitor)
      : inSpec(each, name, visitor);
  });
}

function mapValue(name: string, value: string, visitor: Visitor): string | undefined {
  if (SHOWN_ANNOTATIONS.test(name)) return visitor.show(value);
  // The probes have the master's headers.
  if (name === CONFIG_ANNOTATION)
    return visitor.show(value.replace(/^probes:\n(?: .*\n|\n)*/m, ""));
  if (!COPIES.test(name)) return hidden(value, name, visitor);
  try {
    // An older version of the spec may have other secrets.
    outsideSpec(JSON.parse(value), "", visitor);
  } catch {
    // It is left out in any case.
  }
  return undefined;
}

/** Keeps the name of an option. */
function argument(text: string, before: string, visitor: Visitor): string {
  const option = OPTION.exec(text)?.[0];
  const name = before.startsWith("-") && !before.includes("=") ? before : "";
  if (option === undefined) return hidden(text, name, visitor);
  return option === text
    ? text
    : `${option}=${hidden(text.slice(option.length + 1), option, visitor)}`;
}

function hidden(text: string, name: string, visitor: Visitor): string {
  if (text === "" || (HARMLESS.test(text) && !SECRET_NAME.test(name))) return text;
  visitor.hide(text, name);
  return REMOVED;
}

interface Value {
  readonly text: string;
  /** Its name suggests a secret. */
  readonly isSecret: boolean;
}

/** The text and its parts: it may be a script, a URL or a configuration file. */
function valuesIn(text: string, name: string): Value[] {
  const values = [{ text, isSecret: SECRET_NAME.test(name) }];
  // A coarse and a fine split, because a secret may contain any of these characters.
  for (const separators of [/[\s"']+/, /[\s"'`=:;,&|?@(){}<>]+/]) {
    const words = text.split(separators);
    for (const [index, word] of words.entries()) {
      const isSecret = SECRET_NAME.test(words[index - 1] ?? name);
      const equals = word.indexOf("=");
      if (equals > 0)
        values.push({
          text: word.slice(equals + 1),
          isSecret: SECRET_NAME.test(word.slice(0, equals)),
        });
      else if (/^-[^-]/.test(word)) values.push({ text: word.slice(2), isSecret });
      else if (!word.startsWith("--")) values.push({ text: word, isSecret });
    }
  }
  return values;
}

/** A short value is removed only as a whole word. */
function patternOf(value: string): string {
  const escaped = value.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  return value.length < VALUE_CHARS_MIN ? `(?<![A-Za-z0-9])${escaped}(?![A-Za-z0-9])` : escaped;
}

function mapFields(
  record: Readonly<Record<string, unknown>>,
  map: (name: string, value: unknown) => unknown,
): unknown {
  return Object.fromEntries(Object.entries(record).map(([name, each]) => [name, map(name, each)]));
}
