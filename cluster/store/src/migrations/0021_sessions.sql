-- The sessions of agents, and their cache misses. `sessions/mod.rs` describes how the tables are filled. In
-- them, an empty text means none.
ALTER TABLE usage_record ADD COLUMN session TEXT;
ALTER TABLE usage_record ADD COLUMN agent TEXT;
ALTER TABLE usage_record ADD COLUMN cache_facts TEXT;
CREATE INDEX usage_record_by_session ON usage_record (session, virtual_key, request_id) WHERE session IS NOT NULL;

-- The records of sessions that no round has processed yet.
CREATE TABLE session_queue (
    request_id TEXT NOT NULL,
    PRIMARY KEY (request_id)
) STRICT, WITHOUT ROWID;

CREATE TRIGGER usage_record_of_session AFTER INSERT ON usage_record WHEN new.session IS NOT NULL
BEGIN
    INSERT OR IGNORE INTO session_queue VALUES (new.request_id);
END;

-- The number of the last round, in one row. A round stores its results only if no other has come between.
CREATE TABLE session_round (
    one   INTEGER NOT NULL,
    round INTEGER NOT NULL,
    PRIMARY KEY (one)
) STRICT, WITHOUT ROWID;
INSERT INTO session_round VALUES (1, 0);

-- The usage of sessions in intervals of five minutes.
CREATE TABLE session_summary (
    began_ms           INTEGER NOT NULL,
    session            TEXT NOT NULL,
    agent              TEXT NOT NULL,
    virtual_key        TEXT NOT NULL,
    team               TEXT NOT NULL,
    customer           TEXT NOT NULL,
    user_name          TEXT NOT NULL,
    model              TEXT NOT NULL,
    provider           TEXT NOT NULL,
    tags               TEXT NOT NULL,
    credential         TEXT NOT NULL,
    model_requested    TEXT NOT NULL,
    requests           INTEGER NOT NULL,
    failed             INTEGER NOT NULL,
    input_tokens       INTEGER NOT NULL,
    cache_read_tokens  INTEGER NOT NULL,
    cache_write_tokens INTEGER NOT NULL,
    output_tokens      INTEGER NOT NULL,
    cost_nano_usd      INTEGER NOT NULL,
    duration_ms        INTEGER NOT NULL,
    answered           INTEGER NOT NULL,
    first_byte_ms      INTEGER NOT NULL,
    cache_hits         INTEGER NOT NULL,
    saved_nano_usd     INTEGER NOT NULL,
    estimated_nano_usd INTEGER NOT NULL,
    rejected           INTEGER NOT NULL,
    first_ms           INTEGER NOT NULL, -- the start of the first request
    last_ms            INTEGER NOT NULL,
    round              INTEGER NOT NULL,
    part               INTEGER NOT NULL, -- numbers the rows of a round
    PRIMARY KEY (session, virtual_key, began_ms, round, part)
) STRICT;
CREATE INDEX session_summary_by_start ON session_summary (began_ms);
CREATE INDEX session_summary_by_user ON session_summary (user_name) WHERE user_name <> '';

-- One row for each request that has missed a cache.
CREATE TABLE cache_miss (
    request_id      TEXT NOT NULL,
    began_ms        INTEGER NOT NULL,
    session         TEXT NOT NULL,
    agent           TEXT NOT NULL,
    virtual_key     TEXT NOT NULL,
    team            TEXT NOT NULL,
    customer        TEXT NOT NULL,
    user_name       TEXT NOT NULL,
    model           TEXT NOT NULL,
    provider        TEXT NOT NULL,
    tags            TEXT NOT NULL,
    credential      TEXT NOT NULL,
    model_requested TEXT NOT NULL,
    cause           TEXT NOT NULL,
    tokens          INTEGER NOT NULL,
    miss_nano_usd   INTEGER NOT NULL,
    predecessor     TEXT NOT NULL, -- the id of the request that had cached the tokens
    cache_provider  TEXT NOT NULL, -- the provider of that request
    PRIMARY KEY (request_id)
) STRICT;
CREATE INDEX cache_miss_by_start ON cache_miss (began_ms);
CREATE INDEX cache_miss_by_session ON cache_miss (session);
CREATE INDEX cache_miss_by_user ON cache_miss (user_name) WHERE user_name <> '';

-- The providers that have reported cached tokens. Only their caches can be missed.
CREATE TABLE caching_provider (
    provider TEXT NOT NULL,
    PRIMARY KEY (provider)
) STRICT, WITHOUT ROWID;
