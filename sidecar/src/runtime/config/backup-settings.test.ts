import { expect, test } from "@jest/globals";
import { isBackupName, isBackupSelector } from "../../bucket/backup-name.ts";
import { parseConfig } from "./load-config.ts";
import { sourceBucketOf } from "./source-bucket.ts";

const BUCKET = "url: s3://main/meta, region: a, credentialsDirectory: /main";

function parse(more: string, bucket = BUCKET) {
  const text = `{ cluster: c, dataDirectory: /data, bucket: { ${bucket} }, ${more} }`;
  return parseConfig(text, { file: "/etc/m.yaml", assignments: [], environment: {} }).config;
}

const backup = (bucket: string): string => `backup: { bucket: { ${bucket} } }`;
const from = (more: string): string => `bootstrap: { from: { ${more} } }`;

test.each([
  [backup("url: s3://main/meta/"), "overlaps with bucket.url"],
  [backup("url: s3://main"), "overlaps with bucket.url"],
  [backup("url: s3://main//%6deta/backups"), "overlaps with bucket.url"],
  [backup("url: file:///data/backups"), "overlaps with dataDirectory"],
  [backup("url: s3://other/meta, encryptionKeysDirectory: /data/keys"), "must not be replicated"],
  [from("url: s3://other/meta, slot: 1, backup: x"), "can't be combined"],
  [from("url: s3://other/meta, time: 2026-02-30T00:00:00Z"), "a time with its zone"],
  [from("url: s3://other/meta, backup: ../x"), "a backup's name"],
  [from("backup: latest"), "is required without backup.bucket"],
  [
    `${from("region: b")}, ${backup("url: s3://backups/meta")}`,
    "is required if bootstrap.from has store settings, such as a region or an endpoint",
  ],
  [from("url: s3://other/meta, member: a"), "is only for pods"],
])("%s is refused", (more, message) => {
  expect(() => parse(more)).toThrow(message);
});

test("an encrypted cluster needs encrypted backups", () => {
  const bucket = `${BUCKET}, encryptionKeysDirectory: /keys`;
  expect(() => parse(backup("url: s3://other/meta"), bucket)).toThrow("the cluster is encrypted");
});

test("another store may have a bucket of the same name", () => {
  const config = parse(backup("url: s3://main/meta, endpoint: https://other, caFile: ca.pem"));
  expect(config.backup?.bucket).toMatchObject({ caFile: "/etc/ca.pem" });
});

test.each([
  ["url: s3://other/meta, slot: 1", "/main"],
  ["url: s3://other/meta, endpoint: https://other", undefined],
  ["url: gs://other/meta", undefined],
  ["backup: latest", "/b"],
  ["url: s3://other/meta, credentialsDirectory: own", "/etc/own"],
])("the source { %s } has the credentials %s", (source, directory) => {
  const config = parse(
    `${from(source)}, ${backup("url: s3://backups/meta, credentialsDirectory: /b")}`,
  );
  expect(sourceBucketOf(config)?.credentialsDirectory).toBe(directory);
});

test.each(["", "../x", "a/b", "a..b", "A", "-x", "x.", "x\n", "\u00e4", "a".repeat(64)])(
  "%j names no backup",
  (text) => expect(isBackupSelector(text)).toBe(false),
);

test.each(["latest", "1-717"])("%s selects a backup, so it can't be a name", (text) => {
  expect([isBackupSelector(text), isBackupName(text)]).toEqual([true, false]);
});
