-- Labels of the request, a JSON object of texts; NULL for none.
ALTER TABLE usage_record ADD COLUMN tags TEXT;

-- Tokens of audio and images, which the other columns do not include; NULL for none.
ALTER TABLE usage_record ADD COLUMN more_input_tokens INTEGER;
ALTER TABLE usage_record ADD COLUMN more_output_tokens INTEGER;

-- Sums of usage records, for reports: by everything for each day, and by model and provider for each
-- five minutes. Empty texts: none.
CREATE TABLE usage_summary (
    length_ms          INTEGER NOT NULL, -- of the period
    began_ms           INTEGER NOT NULL, -- Unix milliseconds; the requests began in the period
    virtual_key        TEXT    NOT NULL,
    team               TEXT    NOT NULL,
    customer           TEXT    NOT NULL,
    user_name          TEXT    NOT NULL,
    model              TEXT    NOT NULL,
    provider           TEXT    NOT NULL,
    tags               TEXT    NOT NULL,
    requests           INTEGER NOT NULL, -- without the additional records of abandoned attempts
    failed             INTEGER NOT NULL, -- by a fault of the provider or the gateway
    input_tokens       INTEGER NOT NULL, -- without those below
    cache_read_tokens  INTEGER NOT NULL,
    cache_write_tokens INTEGER NOT NULL,
    output_tokens      INTEGER NOT NULL,
    cost_nano_usd      INTEGER NOT NULL,
    duration_ms        INTEGER NOT NULL, -- of all requests together
    answered           INTEGER NOT NULL, -- requests whose response began
    first_byte_ms      INTEGER NOT NULL, -- of all of them together
    PRIMARY KEY (length_ms, began_ms, virtual_key, team, customer, user_name, model, provider, tags)
) STRICT, WITHOUT ROWID;

-- A trigger, so that the sums include the records of an earlier version during a takeover. Absurd
-- amounts are cut, so that a sum always fits.
CREATE TRIGGER usage_record_summary AFTER INSERT ON usage_record
BEGIN
    INSERT INTO usage_summary
    SELECT length_ms, new.started_at_ms / length_ms * length_ms,
        iif(is_full, new.virtual_key, ''),
        iif(is_full, coalesce(new.team, ''), ''),
        iif(is_full, coalesce(new.customer, ''), ''),
        iif(is_full, coalesce(new.user_name, ''), ''),
        coalesce(new.model_served, new.model_requested),
        coalesce(new.provider, ''),
        iif(is_full, coalesce(new.tags, ''), ''),
        instr(new.request_id, '.') = 0,
        instr(new.request_id, '.') = 0
            AND new.end_reason IN ('upstream_error', 'timeout', 'panic')
            AND (new.status NOT BETWEEN 400 AND 499 OR new.status = 429),
        min(new.input_tokens, most) + min(coalesce(new.more_input_tokens, 0), most),
        min(new.cache_read_tokens, most),
        min(new.cache_write_tokens, most) + min(new.cache_write_1h_tokens, most),
        min(new.output_tokens, most) + min(new.reasoning_tokens, most)
            + min(coalesce(new.more_output_tokens, 0), most),
        min(new.cost_nano_usd, most * 1000),
        min(new.duration_ms, most),
        new.first_byte_ms IS NOT NULL,
        min(coalesce(new.first_byte_ms, 0), most)
    FROM (
        SELECT 86400000 AS length_ms, true AS is_full, 1000000000000 AS most
        UNION ALL SELECT 300000, false, 1000000000000
    )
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
        first_byte_ms = first_byte_ms + excluded.first_byte_ms;
END;

-- The records that exist already.
INSERT INTO usage_summary
SELECT length_ms, started_at_ms / length_ms * length_ms AS began_ms,
    iif(is_full, virtual_key, ''),
    iif(is_full, coalesce(team, ''), ''),
    iif(is_full, coalesce(customer, ''), ''),
    iif(is_full, coalesce(user_name, ''), ''),
    coalesce(model_served, model_requested),
    coalesce(provider, ''),
    iif(is_full, coalesce(tags, ''), ''),
    sum(instr(request_id, '.') = 0),
    sum(instr(request_id, '.') = 0
        AND end_reason IN ('upstream_error', 'timeout', 'panic')
        AND (status NOT BETWEEN 400 AND 499 OR status = 429)),
    sum(min(input_tokens, most) + min(coalesce(more_input_tokens, 0), most)),
    sum(min(cache_read_tokens, most)),
    sum(min(cache_write_tokens, most) + min(cache_write_1h_tokens, most)),
    sum(min(output_tokens, most) + min(reasoning_tokens, most)
        + min(coalesce(more_output_tokens, 0), most)),
    sum(min(cost_nano_usd, most * 1000)),
    sum(min(duration_ms, most)),
    sum(first_byte_ms IS NOT NULL),
    sum(min(coalesce(first_byte_ms, 0), most))
FROM usage_record CROSS JOIN (
    SELECT 86400000 AS length_ms, true AS is_full, 1000000000000 AS most
    UNION ALL SELECT 300000, false, 1000000000000
)
GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9;
