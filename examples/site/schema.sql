-- The website writes `torrents`, and the names and passkeys in `users`. main.ts writes the rest.
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS users (
  name TEXT PRIMARY KEY, passkey TEXT NOT NULL,
  uploaded INTEGER DEFAULT 0, downloaded INTEGER DEFAULT 0, can_download INTEGER DEFAULT 1
);
-- A download_factor of 0 is freeleech.
CREATE TABLE IF NOT EXISTS torrents (info_hash TEXT PRIMARY KEY, download_factor REAL DEFAULT 1);
CREATE TABLE IF NOT EXISTS peers (
  id TEXT PRIMARY KEY, name TEXT, info_hash TEXT, peer_id TEXT, address TEXT, port INTEGER,
  left_bytes INTEGER, updated_at INTEGER
) WITHOUT ROWID;
-- These are real bytes, without the factor.
CREATE TABLE IF NOT EXISTS history (
  name TEXT, info_hash TEXT, uploaded INTEGER, downloaded INTEGER, seed_seconds INTEGER, completed_at INTEGER,
  PRIMARY KEY (name, info_hash)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS feed AS SELECT '' AS cursor, 0 AS needs_resync;
CREATE TEMP TABLE listed AS SELECT * FROM peers LIMIT 0;
