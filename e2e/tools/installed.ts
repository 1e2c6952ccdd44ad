/**
 * Resolves like `installing`. If that fails, prints why the tests are skipped and returns
 * undefined; throws under CI=true.
 */
export async function installedOrSkipped<T>(
  name: string,
  installing: Promise<T>,
): Promise<T | undefined> {
  try {
    return await installing;
  } catch (error) {
    if (process.env["CI"] === "true") throw error;
    console.warn(`SKIPPED: ${name}: ${String(error)}`);
    return undefined;
  }
}
