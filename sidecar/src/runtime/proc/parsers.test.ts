import { expect, test } from "@jest/globals";
import { parseDescriptorInfo } from "./descriptors.ts";
import { mounts } from "./mounts.ts";
import { hostOf, parseTcpSockets } from "./sockets.ts";

test.each([
  ["0100000", "", { isWritable: false, syncsEachWrite: false, hasLock: false }],
  ["0100001", "", { isWritable: true, syncsEachWrite: false }],
  ["04110002", "", { isWritable: true, syncsEachWrite: true }],
  ["0100003", "", { isWritable: false }],
  ["0100000", "lock:\t1: FLOCK  ADVISORY  WRITE 5 00:2f:7 0 EOF\n", { hasLock: true }],
])("a descriptor with the flags %s and %j is %j", (flags, more, info) => {
  const text = `pos:\t0\nflags:\t${flags}\nmnt_id:\t31\nino:\t7\n${more}`;
  expect(parseDescriptorInfo(text)).toMatchObject({ ...info, mountId: "31" });
});

test("a row of the TCP table that was cut off is no socket", () => {
  const text = [
    "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode",
    "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000011 00:00000000 00000000  1000        0 815 1",
    "   1: 0100007F:1F90 0100007F:C000 08 00000000:00000001 00:00000000 00000000  1000        0 0 1",
    "   2: 0100007F:1F90 0100007F:C001 01 00000000:0000",
  ].join("\n");
  expect(parseTcpSockets(text)).toMatchObject([
    { address: "0100007F", port: 8080, state: "Listen", queued: 17, inode: "815" },
    { remoteAddress: "0100007F", remotePort: 49_152, state: "CloseWait", inode: "0" },
  ]);
});

test.each([
  ["0100007F", "127.0.0.1"],
  ["00000000000000000000000000000000", "::"],
  ["00000000000000000000000001000000", "::1"],
  ["0000000000000000FFFF00000100007F", "127.0.0.1"],
])("the address %s is %s", (hex, host) => {
  expect(hostOf(hex)).toBe(host);
});

test("the mounts include /proc", () => {
  expect(mounts()).toContainEqual(expect.objectContaining({ point: "/proc", major: 0 }));
});
