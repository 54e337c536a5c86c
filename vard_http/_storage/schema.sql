-- Generated from schema.py, whose CRC-32 was 08adb02c.
BEGIN;
CREATE TABLE "_sqlite_migrations" (
   "id" INTEGER PRIMARY KEY,
   "migration_set" TEXT,
   "name" TEXT,
   "applied_at" TEXT
);
CREATE UNIQUE INDEX "idx__sqlite_migrations_migration_set_name"
    ON "_sqlite_migrations" ("migration_set", "name");
CREATE TABLE "identity" (
   "id" INTEGER PRIMARY KEY,
   "cluster_id" INTEGER NOT NULL,
   "node_id" INTEGER NOT NULL,
   "name" TEXT NOT NULL,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE "hard_state" (
   "id" INTEGER PRIMARY KEY,
   "term" INTEGER NOT NULL,
   "vote" INTEGER NOT NULL,
   "commit_index" INTEGER NOT NULL,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE "log" (
   "last" INTEGER PRIMARY KEY,
   "first" INTEGER NOT NULL,
   "entries" BLOB NOT NULL,
   "crc" INTEGER NOT NULL
, value_bytes INTEGER NOT NULL DEFAULT 0, value_references BLOB NOT NULL DEFAULT x'') STRICT;
CREATE TABLE "snapshot" (
   "id" INTEGER PRIMARY KEY,
   "position" INTEGER NOT NULL,
   "term" INTEGER NOT NULL,
   "configuration" BLOB NOT NULL,
   "chunks" INTEGER,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE "snapshot_chunk" (
   "id" INTEGER PRIMARY KEY,
   "data" BLOB NOT NULL,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE "change" (
   "number" INTEGER PRIMARY KEY,
   "revision" INTEGER NOT NULL,
   "position" INTEGER NOT NULL,
   "deleted" INTEGER NOT NULL,
   "kv" BLOB NOT NULL,
   "at" INTEGER NOT NULL,
   "by" TEXT NOT NULL,
   "crc" INTEGER NOT NULL
, earlier_bytes INTEGER NOT NULL DEFAULT 0, earlier BLOB NOT NULL DEFAULT x'') STRICT;
CREATE TABLE "fact" (
   "name" TEXT PRIMARY KEY,
   "value" BLOB NOT NULL,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE history (number INTEGER PRIMARY KEY, api INTEGER NOT NULL, revision INTEGER NOT NULL, at INTEGER NOT NULL, by TEXT NOT NULL, action TEXT NOT NULL, key ANY NOT NULL, since INTEGER NOT NULL, before ANY, crc INTEGER NOT NULL, expires INTEGER NOT NULL DEFAULT 0, directory_expires INTEGER NOT NULL DEFAULT 0) STRICT;
CREATE TABLE "history_packed" (
   "last" INTEGER PRIMARY KEY,
   "at" INTEGER NOT NULL,
   "changes" BLOB NOT NULL,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE "value" (
   "id" INTEGER PRIMARY KEY,
   "crc" INTEGER NOT NULL,
   "data" BLOB NOT NULL
) STRICT;
CREATE TABLE "shared_value" (
   "id" INTEGER PRIMARY KEY
) STRICT;
CREATE TABLE "row_batch" (
   "id" INTEGER PRIMARY KEY,
   "crc" INTEGER NOT NULL,
   "data" BLOB NOT NULL
) STRICT;
CREATE TABLE "generation" (
   "id" INTEGER PRIMARY KEY,
   "is_current" INTEGER NOT NULL,
   "crc" INTEGER NOT NULL
) STRICT;
CREATE TABLE "index_head" (
   "id" INTEGER PRIMARY KEY,
   "crc" INTEGER NOT NULL,
   "data" BLOB NOT NULL
) STRICT;
CREATE TABLE "index_segment" (
   "id" INTEGER PRIMARY KEY,
   "crc" INTEGER NOT NULL,
   "data" BLOB NOT NULL
) STRICT;
INSERT INTO _sqlite_migrations (migration_set, name, applied_at) VALUES
   ('vard_http', 'create_tables', datetime() || '+00:00'),
   ('vard_http', 'create_tables_of_v3', datetime() || '+00:00'),
   ('vard_http', 'create_history', datetime() || '+00:00'),
   ('vard_http', 'create_history_packed', datetime() || '+00:00'),
   ('vard_http', 'pack_changes', datetime() || '+00:00'),
   ('vard_http', 'separate_large_values', datetime() || '+00:00'),
   ('vard_http', 'add_generations_and_index', datetime() || '+00:00'),
   ('vard_http', 'add_expiry_to_history', datetime() || '+00:00');
COMMIT;
