-- Sums of usage records for the last 35 days, which make reports fast in every time zone. They only
-- stand in for records that still exist. `resolution.rs` lists the same lengths and levels of detail.
-- Empty texts: none, or not kept at this level.
CREATE TABLE usage_rollup (
    detail             INTEGER NOT NULL, -- 1: teams, customers and models; 2: also keys; 3: everything
    length_ms          INTEGER NOT NULL,
    began_ms           INTEGER NOT NULL,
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
    PRIMARY KEY (detail, length_ms, began_ms, virtual_key, team, customer, user_name, model, provider, tags,
        credential, model_requested)
) STRICT, WITHOUT ROWID;

-- For the erasure of an end user.
CREATE INDEX usage_rollup_by_user ON usage_rollup (user_name) WHERE user_name <> '';

-- For the records that a restore copies. A node adds its own records with `usage_sums.rs`.
CREATE TRIGGER usage_record_to_rollup AFTER INSERT ON usage_record
BEGIN
    INSERT INTO usage_rollup
    SELECT column1, column2, new.started_at_ms / column2 * column2,
        iif(column1 >= 2, new.virtual_key, ''),
        coalesce(new.team, ''),
        coalesce(new.customer, ''),
        iif(column1 = 3, coalesce(new.user_name, ''), ''),
        coalesce(new.model_served, new.model_requested),
        coalesce(new.provider, ''),
        iif(column1 = 3, coalesce(new.tags, ''), ''),
        iif(column1 = 3, coalesce(new.credential, ''), ''),
        new.model_requested,
        instr(new.request_id, '.') = 0,
        instr(new.request_id, '.') = 0 AND new.end_reason NOT IN ('success', 'refused')
            AND CASE WHEN new.details LIKE '%"concern":"%' THEN new.details NOT LIKE '%"concern":"request"%'
                ELSE new.end_reason IN ('upstream_error', 'timeout', 'panic')
                    AND (new.status NOT BETWEEN 400 AND 499 OR new.status = 429) END,
        min(new.input_tokens, most) + min(coalesce(new.more_input_tokens, 0), most),
        min(new.cache_read_tokens, most),
        min(new.cache_write_tokens, most) + min(new.cache_write_1h_tokens, most),
        min(new.output_tokens, most) + min(new.reasoning_tokens, most)
            + min(coalesce(new.more_output_tokens, 0), most),
        min(new.cost_nano_usd, most * 1000),
        min(new.duration_ms, most),
        new.first_byte_ms IS NOT NULL,
        min(coalesce(new.first_byte_ms, 0), most),
        iif(new.details LIKE '{"saved_nano_usd":%', 1, 0),
        iif(new.details LIKE '{"saved_nano_usd":%', min(new.details ->> 'saved_nano_usd', most * 1000), 0),
        iif(new.basis = 'partial_estimate', min(new.cost_nano_usd, most * 1000), 0)
    FROM (VALUES (1, 86400000), (1, 3600000), (1, 300000), (2, 7200000), (2, 900000), (3, 3600000))
        CROSS JOIN (SELECT 1000000000000 AS most)
    WHERE true
    ON CONFLICT DO UPDATE SET
        requests = requests + excluded.requests,
        failed = failed + excluded.failed,
        input_tokens = input_tokens + excluded.input_tokens,
        cache_read_tokens = cache_read_tokens + excluded.cache_read_tokens,
        cache_write_tokens = cache_write_tokens + excluded.cache_write_tokens,
        output_tokens = output_tokens + excluded.output_tokens,
        cost_nano_usd = cost_nano_usd + excluded.cost_nano_usd,
        duration_ms = duration_ms + excluded.duration_ms,
        answered = answered + excluded.answered,
        first_byte_ms = first_byte_ms + excluded.first_byte_ms,
        cache_hits = cache_hits + excluded.cache_hits,
        saved_nano_usd = saved_nano_usd + excluded.saved_nano_usd,
        estimated_nano_usd = estimated_nano_usd + excluded.estimated_nano_usd;
END;

-- The sums have every record that began at this time or later. During a takeover, the process of an
-- earlier version still adds records without triggers, so the sums of an existing file begin a day later.
ALTER TABLE usage_coverage ADD COLUMN rollups_from_ms INTEGER NOT NULL DEFAULT 0;
UPDATE usage_coverage
SET rollups_from_ms = max((unixepoch() + 86400) * 1000, coalesce((SELECT max(started_at_ms) + 1 FROM usage_record), 0))
WHERE (SELECT user_version FROM pragma_user_version) > 0;
