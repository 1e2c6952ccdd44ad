const OBJECT_BYTES = 56;
const VALUE_BYTES = 16;
/**
 * The deepest nesting that is accepted. A pod has 13 levels. Without a limit, recursive code could
 * overflow the stack.
 */
const DEPTH_MAX = 32;

/**
 * Estimates the bytes of memory that parsed JSON takes, which can be twenty times the length of its
 * text. Returns Infinity if the value is nested too deeply.
 */
export function heapBytes(value: unknown, depth = 0): number {
  // V8 stores a string with one byte for each character only if all are Latin-1.
  if (typeof value === "string") {
    return VALUE_BYTES + value.length * (/[\u0100-\uffff]/.test(value) ? 2 : 1);
  }
  if (typeof value !== "object" || value === null) return VALUE_BYTES;
  if (depth >= DEPTH_MAX) return Infinity;

  let bytes = OBJECT_BYTES;
  if (Array.isArray(value)) {
    for (const item of value) bytes += heapBytes(item, depth + 1);
  } else {
    for (const [key, item] of Object.entries(value)) {
      bytes += key.length + heapBytes(item, depth + 1);
    }
  }
  return bytes;
}

const TEXT_CHARS_MAX = 4096;

/**
 * Truncates a text to 4096 characters. Use it for texts whose length a tenant can influence. The
 * result is a copy, because a slice would keep the whole text in memory.
 */
export function shortened(text: string): string {
  return text.length > TEXT_CHARS_MAX
    ? Buffer.from(text.slice(0, TEXT_CHARS_MAX)).toString()
    : text;
}
