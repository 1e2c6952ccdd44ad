/**
 * Whether an object has everything that is wanted. The API server adds defaults and a status, so
 * the object may have more. Lists must be equal in length and order, and a selector with more
 * labels selects other pods.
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

/** The API server drops empty objects. */
function isEmpty(value: object): boolean {
  return Object.values(value).every((each) => each === undefined);
}
