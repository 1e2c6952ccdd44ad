/**
 * Returns the part of a path that is one of this machine's names or addresses, if there is one. It
 * matches whole words with any case and punctuation, because programs often write 10.0.0.7 as
 * 10-0-0-7 or 10_0_0_7. The result is a guess, so use it only for advice.
 */
export function ownNameIn(path: string, ownNames: readonly string[]): string | undefined {
  // A shard could be named by a number or a single letter just as well.
  const distinctive = ownNames.filter((name) => !/^(\d*|.)$/.test(name));
  if (distinctive.length === 0) return undefined;

  const alternatives = distinctive
    .toSorted((a, b) => b.length - a.length)
    .map((name) => name.replaceAll(/[^a-z\d]/gi, "[^a-z\\d/]"));
  return new RegExp(`(?<![a-z\\d])(?:${alternatives.join("|")})(?![a-z\\d])`, "i").exec(path)?.[0];
}
