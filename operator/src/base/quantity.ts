const DECIMAL = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/**
 * Converts a Kubernetes quantity, such as `100m` or `1.5Gi`, to a number. Returns NaN if it is
 * invalid.
 */
export function parseQuantity(quantity: string | number): number {
  const [, count = "NaN", unit = ""] =
    /^([0-9.]+(?:[eE][-+]?[0-9]+)?)([A-Za-z]*)$/.exec(String(quantity)) ?? [];
  if (BINARY.includes(unit)) return Number(count) * 1024 ** BINARY.indexOf(unit);
  return DECIMAL.includes(unit) ? Number(count) * 1000 ** (DECIMAL.indexOf(unit) - 3) : Number.NaN;
}
