import { expect, test } from "@jest/globals";
import { ListSplitter } from "./list-splitter.ts";

const items = [
  { a: '}]"\\', b: [[{}], { items: [{}] }] },
  {},
  { ü: "€[{\\\\" },
  { bom: "\uFEFFa" },
];
const metadata = { continue: '[{"' };

test.each([
  ["at the end", { metadata, items }],
  ["in the middle", { apiVersion: "v1", items, metadata }],
  ["missing", { metadata, items: [] }],
])("a list whose items are %s is split in the same way with chunks of any size", (_where, list) => {
  const bytes = Buffer.from(JSON.stringify(list, undefined, 1));
  for (let size = 1; size <= bytes.length; size++) {
    const splitter = new ListSplitter();
    const found: string[] = [];
    for (let at = 0; at < bytes.length; at += size) {
      found.push(...splitter.push(bytes.subarray(at, at + size)));
    }
    expect(found.map((item): unknown => JSON.parse(item))).toEqual(list.items);
    expect(JSON.parse(splitter.rest)).toEqual({ ...list, items: [] });
  }
});
