/** Installs a polyfill for `Promise.withResolvers` if it is missing, as it is on Node.js 20. */
export function supportNode20(): void {
  if (!("withResolvers" in Promise)) Object.assign(Promise, { withResolvers });
}

/** Returns a new promise together with its `resolve` and `reject`, like `Promise.withResolvers`. */
export function withResolvers<T>(): PromiseWithResolvers<T> {
  let settle: Omit<PromiseWithResolvers<T>, "promise"> | undefined;
  const promise = new Promise<T>((resolve, reject) => {
    settle = { resolve, reject };
  });
  if (settle === undefined) throw new Error("A promise calls its function at once");
  return { promise, ...settle };
}
