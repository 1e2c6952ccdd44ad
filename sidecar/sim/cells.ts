/** The values of each dimension of a table. */
type Dimensions = Readonly<Record<string, readonly string[]>>;

/** One case of a table, with a value for each dimension. */
export type CellOf<D extends Dimensions> = { readonly [Name in keyof D]: D[Name][number] };

/** A prime that divides the size of no table, so that consecutive seeds run all cells. */
const STEP = 1009;

/** Returns every combination of the dimensions' values. The first dimension changes fastest. */
export function cellsOf<D extends Dimensions>(dimensions: D): readonly CellOf<D>[] {
  let cells: readonly object[] = [{}];
  for (const [name, values] of Object.entries(dimensions)) {
    const before = cells;
    cells = values.flatMap((value) => before.map((cell) => ({ ...cell, [name]: value })));
  }
  return cells as readonly CellOf<D>[];
}

/** Returns the cell that a seed runs, among the cells that have all of `values`. */
export function cellOf<Cell extends Readonly<Record<string, string>>>(
  cells: readonly Cell[],
  seed: number,
  values: readonly string[] = [],
): Cell {
  const chosen = cells.filter((cell) =>
    values.every((value) => Object.values(cell).includes(value)),
  );
  const cell = chosen[(seed * STEP) % chosen.length];
  if (cell === undefined) throw new Error(`no cell has the values ${values.join(", ")}`);
  return cell;
}
