-- The times whose usage records a restore may have lost. A restore runs this on a backup of any version, so the
-- table may exist before its migration.
CREATE TABLE IF NOT EXISTS usage_gap (
    from_ms  INTEGER NOT NULL,
    until_ms INTEGER NOT NULL,
    PRIMARY KEY (from_ms, until_ms)
) STRICT, WITHOUT ROWID;
