/** A tool that is installed already is found sooner, and needs no line. */
const QUIET_MS = 2000;
const REPEAT_MS = 30_000;

/** Resolves like `installing`, and shows progress if that takes a while. */
export async function withProgress<T>(name: string, installing: Promise<T>): Promise<T> {
  const startMs = performance.now();
  const seconds = (): number => Math.round((performance.now() - startMs) / 1000);
  let isShown = false;
  const first = setTimeout(() => {
    isShown = true;
    console.log(`Installing ${name}, only the first time ...`);
  }, QUIET_MS);
  const later = setInterval(
    () => console.log(`Still installing ${name} (${seconds()} s) ...`),
    REPEAT_MS,
  );
  try {
    return await installing;
  } finally {
    clearTimeout(first);
    clearInterval(later);
    if (isShown) console.log(`Finished with ${name} after ${seconds()} s`);
  }
}
