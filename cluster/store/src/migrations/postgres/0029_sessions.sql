-- The sessions of agents, and their cache misses. `sessions/mod.rs` describes how the tables are filled. In
-- them, an empty text means none.
ALTER TABLE usage_record ADD COLUMN session TEXT COLLATE "C", ADD COLUMN agent TEXT, ADD COLUMN cache_facts TEXT;

-- Inserts wait while this index is built. So for a large table, a node builds it later, and concurrently.
DO $$ BEGIN
    IF pg_relation_size('usage_record') < 64 * 1024 * 1024 THEN
        CREATE INDEX IF NOT EXISTS usage_record_by_session ON usage_record (session, virtual_key, request_id)
            WHERE session IS NOT NULL;
    END IF;
END $$;

-- The records of sessions that no round has processed yet.
CREATE TABLE session_queue (
    request_id TEXT COLLATE "C" NOT NULL,
    PRIMARY KEY (request_id)
);

CREATE FUNCTION queue_session_records() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO session_queue SELECT request_id FROM fresh WHERE session IS NOT NULL ON CONFLICT DO NOTHING;
    RETURN NULL;
END
$$;

CREATE TRIGGER usage_record_of_session AFTER INSERT ON usage_record
    REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION queue_session_records();

-- The number of the last round, in one row. A round stores its results only if no other has come between.
CREATE TABLE session_round (
    one   INTEGER NOT NULL,
    round BIGINT NOT NULL,
    PRIMARY KEY (one)
);
INSERT INTO session_round VALUES (1, 0);

-- The usage of sessions in intervals of five minutes.
CREATE TABLE session_summary (
    began_ms           BIGINT NOT NULL,
    session            TEXT COLLATE "C" NOT NULL,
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
    requests           BIGINT NOT NULL,
    failed             BIGINT NOT NULL,
    input_tokens       BIGINT NOT NULL,
    cache_read_tokens  BIGINT NOT NULL,
    cache_write_tokens BIGINT NOT NULL,
    output_tokens      BIGINT NOT NULL,
    cost_nano_usd      BIGINT NOT NULL,
    duration_ms        BIGINT NOT NULL,
    answered           BIGINT NOT NULL,
    first_byte_ms      BIGINT NOT NULL,
    cache_hits         BIGINT NOT NULL,
    saved_nano_usd     BIGINT NOT NULL,
    estimated_nano_usd BIGINT NOT NULL,
    rejected           BIGINT NOT NULL,
    first_ms           BIGINT NOT NULL, -- the start of the first request
    last_ms            BIGINT NOT NULL,
    round              BIGINT NOT NULL,
    part               BIGINT NOT NULL, -- numbers the rows of a round
    PRIMARY KEY (session, virtual_key, began_ms, round, part)
);
CREATE INDEX session_summary_by_start ON session_summary (began_ms);
CREATE INDEX session_summary_by_user ON session_summary (user_name) WHERE user_name <> '';

-- One row for each request that has missed a cache.
CREATE TABLE cache_miss (
    request_id      TEXT COLLATE "C" NOT NULL,
    began_ms        BIGINT NOT NULL,
    session         TEXT COLLATE "C" NOT NULL,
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
    tokens          BIGINT NOT NULL,
    miss_nano_usd   BIGINT NOT NULL,
    predecessor     TEXT NOT NULL, -- the id of the request that had cached the tokens
    cache_provider  TEXT NOT NULL, -- the provider of that request
    PRIMARY KEY (request_id)
);
CREATE INDEX cache_miss_by_start ON cache_miss (began_ms);
CREATE INDEX cache_miss_by_session ON cache_miss (session);
CREATE INDEX cache_miss_by_user ON cache_miss (user_name) WHERE user_name <> '';

-- The providers that have reported cached tokens. Only their caches can be missed.
CREATE TABLE caching_provider (
    provider TEXT NOT NULL,
    PRIMARY KEY (provider)
);

-- Nodes of earlier versions erase an end user only from the tables that they know.
CREATE OR REPLACE FUNCTION rename_rollup_user() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE usage_rollup
    SET user_name = new.user_name, tags = new.tags, group_hash = uuid_send(gen_random_uuid())
    WHERE user_name = old.user_name AND user_name <> ''
        AND team = old.team AND customer = old.customer AND tags = old.tags;
    UPDATE rejection_summary
    SET user_name = new.user_name, tags = new.tags, group_hash = uuid_send(gen_random_uuid())
    WHERE user_name = old.user_name AND user_name <> ''
        AND team = old.team AND customer = old.customer AND tags = old.tags;
    UPDATE session_summary SET user_name = new.user_name, tags = new.tags
    WHERE user_name = old.user_name AND user_name <> ''
        AND team = old.team AND customer = old.customer AND tags = old.tags;
    UPDATE cache_miss SET user_name = new.user_name, tags = new.tags
    WHERE user_name = old.user_name AND user_name <> ''
        AND team = old.team AND customer = old.customer AND tags = old.tags;
    RETURN NULL;
END
$$;
