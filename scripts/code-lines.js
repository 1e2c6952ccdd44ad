import { readFileSync } from "node:fs";
import { extname } from "node:path";
import { parseSync } from "oxc-parser";

/**
 * Finds the comments of languages that oxc can't parse. The first group matches what only looks
 * like a comment, such as a string.
 *
 * @type {Record<string, RegExp>}
 */
const COMMENTS = {
  ".c": /("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')|\/\*.*?\*\/|\/\/[^\n]*/gs,
  ".html": /(`[^`]*`)|<!--.*?-->|^ *\/\*.*?\*\/|^ *\/\/[^\n]*/gms,
  ".sh": /^(#!.*)|^ *#.*/gm,
};

/** @param {string} file @param {string} text */
function commentsOf(file, text) {
  const pattern = COMMENTS[extname(file) || ".sh"];
  if (pattern === undefined) return parseSync(file, text).comments;
  return [...text.matchAll(pattern)]
    .filter(([, code]) => code === undefined)
    .map((match) => ({ start: match.index, end: match.index + match[0].length }));
}

/** Counts the lines of a file that have more than comments and spaces. @param {string} file */
export function codeLinesOf(file) {
  const text = readFileSync(file, "utf8");
  let [code, offset] = ["", 0];
  for (const { start, end } of commentsOf(file, text)) {
    code += text.slice(offset, start) + text.slice(start, end).replaceAll(/[^\n]/g, "");
    offset = end;
  }
  return (code + text.slice(offset)).split("\n").filter((line) => line.trim() !== "").length;
}
