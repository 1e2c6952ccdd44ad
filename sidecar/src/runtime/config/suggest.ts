import { closestMatch } from "leven";

/**
 * Returns the candidate that is spelled most like `word`, ignoring case, or undefined if none is
 * similar.
 */
export function nearest(word: string, candidates: readonly string[]): string | undefined {
  const lowerCase = candidates.map((candidate) => candidate.toLowerCase());
  const maxDistance = Math.max(1, Math.floor(word.length / 3));
  const match = closestMatch(word.toLowerCase(), lowerCase, { maxDistance });
  return candidates.find((candidate) => candidate.toLowerCase() === match);
}
