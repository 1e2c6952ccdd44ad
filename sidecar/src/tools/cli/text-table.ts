import { getBorderCharacters, table as render } from "table";

/**
 * Formats rows as text with aligned columns. All rows must have the same number of cells. A control
 * character is escaped as in a URL, such as `%09`.
 */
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
