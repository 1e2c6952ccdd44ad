import { getBorderCharacters, table as render } from "table";

/** Aligns rows of equal length in columns. A control character appears as in a URL: `%09`. */
export function table(rows: readonly (readonly string[])[]): string {
  const cells = rows.map((row) => row.map((cell) => cell.replaceAll(/\p{Cc}/gu, encodeURI)));
  return render(cells, {
    border: getBorderCharacters("void"),
    columnDefault: { paddingLeft: 0, paddingRight: 2 },
    drawHorizontalLine: () => false,
  })
    .replaceAll(/ +$/gm, "")
    .trimEnd();
}
