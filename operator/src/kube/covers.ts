/**
 * Whether `live` has every field of `wanted` with the same value, at any depth. It may have more
 * fields, because the API server adds defaults and a status. Lists must match in length and order.
 * A `selector` must match exactly, because one with more labels selects other pods.
 */
export function covers(live: unknown, wanted: unknown): boolean {
  if (Array.isArray(wanted)) {
    return (
      Array.isArray(live) &&
      live.length === wanted.length &&
      wanted.every((each, at) => covers(live[at], each))
    );
  }
  if (typeof wanted === "object" && wanted !== null) {
    if (typeof live !== "object" || live === null) return isEmpty(wanted);
    return Object.entries(wanted).every(([key, value]) => {
      if (value === undefined) return true;
      const found: unknown = Reflect.get(live, key);
      return covers(found, value) && (key !== "selector" || covers(value, found));
    });
  }
  return live === wanted;
}

/** Whether an object has no defined field. The API server drops such objects. */
function isEmpty(value: object): boolean {
  return Object.values(value).every((each) => each === undefined);
}
