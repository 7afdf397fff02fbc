-- Labels of the request, a JSON object of texts; NULL for none.
ALTER TABLE usage_record ADD COLUMN tags TEXT;

-- Tokens of audio and images, which the other columns do not include; NULL for none.
ALTER TABLE usage_record ADD COLUMN more_input_tokens BIGINT;
ALTER TABLE usage_record ADD COLUMN more_output_tokens BIGINT;

-- Sums of usage records, for reports: by everything for each day, and by model and provider for each
-- five minutes. Empty texts: none.
CREATE TABLE usage_summary (
    length_ms          BIGINT NOT NULL, -- of the period
    began_ms           BIGINT NOT NULL, -- Unix milliseconds; the requests began in the period
    node               UUID   NOT NULL, -- nodes never wait for a row of another one
    group_hash         BYTEA  NOT NULL, -- of the texts below, which may be too long for an index
    virtual_key        TEXT   NOT NULL,
    team               TEXT   NOT NULL,
    customer           TEXT   NOT NULL,
    user_name          TEXT   NOT NULL,
    model              TEXT   NOT NULL,
    provider           TEXT   NOT NULL,
    tags               TEXT   NOT NULL,
    requests           BIGINT NOT NULL, -- without the additional records of abandoned attempts
    failed             BIGINT NOT NULL, -- by a fault of the provider or the gateway
    input_tokens       BIGINT NOT NULL, -- without those below
    cache_read_tokens  BIGINT NOT NULL,
    cache_write_tokens BIGINT NOT NULL,
    output_tokens      BIGINT NOT NULL,
    cost_nano_usd      BIGINT NOT NULL,
    duration_ms        BIGINT NOT NULL, -- of all requests together
    answered           BIGINT NOT NULL, -- requests whose response began
    first_byte_ms      BIGINT NOT NULL, -- of all of them together
    PRIMARY KEY (length_ms, began_ms, node, group_hash)
) WITH (fillfactor = 60);

-- A trigger, so that the sums include the records of earlier versions. Absurd amounts are cut, so
-- that a sum always fits. The order keeps transactions from waiting for each other in a circle.
CREATE FUNCTION summarise_usage() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO usage_summary AS known
    SELECT length_ms, began_ms, node,
        sha256(convert_to(json_build_array(virtual_key, team, customer, user_name, model, provider,
            tags)::text, 'UTF8')) AS group_hash,
        virtual_key, team, customer, user_name, model, provider, tags, requests, failed,
        input_tokens, cache_read_tokens, cache_write_tokens, output_tokens, cost_nano_usd,
        duration_ms, answered, first_byte_ms
    FROM (
        SELECT length_ms, started_at_ms / length_ms * length_ms AS began_ms, node,
            CASE WHEN is_full THEN virtual_key ELSE '' END AS virtual_key,
            CASE WHEN is_full THEN coalesce(team, '') ELSE '' END AS team,
            CASE WHEN is_full THEN coalesce(customer, '') ELSE '' END AS customer,
            CASE WHEN is_full THEN coalesce(user_name, '') ELSE '' END AS user_name,
            coalesce(model_served, model_requested) AS model,
            coalesce(provider, '') AS provider,
            CASE WHEN is_full THEN coalesce(tags, '') ELSE '' END AS tags,
            count(*) FILTER (WHERE strpos(request_id, '.') = 0) AS requests,
            count(*) FILTER (WHERE strpos(request_id, '.') = 0
                AND end_reason IN ('upstream_error', 'timeout', 'panic')
                AND (status NOT BETWEEN 400 AND 499 OR status = 429)) AS failed,
            sum(least(input_tokens, most) + least(coalesce(more_input_tokens, 0), most))
                AS input_tokens,
            sum(least(cache_read_tokens, most)) AS cache_read_tokens,
            sum(least(cache_write_tokens, most) + least(cache_write_1h_tokens, most))
                AS cache_write_tokens,
            sum(least(output_tokens, most) + least(reasoning_tokens, most)
                + least(coalesce(more_output_tokens, 0), most)) AS output_tokens,
            sum(least(cost_nano_usd, most * 1000)) AS cost_nano_usd,
            sum(least(duration_ms, most)) AS duration_ms,
            count(first_byte_ms) AS answered,
            sum(least(coalesce(first_byte_ms, 0), most)) AS first_byte_ms
        FROM fresh CROSS JOIN (VALUES
            (86400000::bigint, true, 1000000000000::bigint),
            (300000, false, 1000000000000)
        ) AS period (length_ms, is_full, most)
        GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9, 10
    ) AS sums
    ORDER BY length_ms, began_ms, node, group_hash
    ON CONFLICT (length_ms, began_ms, node, group_hash) DO UPDATE SET
        requests = known.requests + excluded.requests,
        failed = known.failed + excluded.failed,
        input_tokens = known.input_tokens + excluded.input_tokens,
        cache_read_tokens = known.cache_read_tokens + excluded.cache_read_tokens,
        cache_write_tokens = known.cache_write_tokens + excluded.cache_write_tokens,
        output_tokens = known.output_tokens + excluded.output_tokens,
        cost_nano_usd = known.cost_nano_usd + excluded.cost_nano_usd,
        duration_ms = known.duration_ms + excluded.duration_ms,
        answered = known.answered + excluded.answered,
        first_byte_ms = known.first_byte_ms + excluded.first_byte_ms;
    RETURN NULL;
END
$$;

CREATE TRIGGER usage_record_summary AFTER INSERT ON usage_record
    REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION summarise_usage();

-- The records that exist already. Nodes add them to the summary some at a time, the newest first:
-- those with a smaller id and no larger seq.
CREATE TABLE usage_summary_backlog (
    before_id TEXT COLLATE "C" NOT NULL,
    last_seq  BIGINT NOT NULL
);

-- Adds the next records; false: there are none, or another process does it. They pass through the
-- trigger of a temporary table.
CREATE FUNCTION summarise_earlier_usage(most INTEGER) RETURNS BOOLEAN LANGUAGE plpgsql AS $$
DECLARE
    backlog usage_summary_backlog;
    first_id TEXT COLLATE "C";
BEGIN
    SELECT * INTO backlog FROM usage_summary_backlog FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT min(request_id) INTO first_id FROM (
        SELECT request_id FROM usage_record WHERE request_id < backlog.before_id
        ORDER BY request_id DESC LIMIT most
    ) AS next;
    IF first_id IS NULL THEN
        DELETE FROM usage_summary_backlog;
        RETURN false;
    END IF;
    CREATE TEMPORARY TABLE earlier_usage (LIKE usage_record);
    CREATE TRIGGER earlier_usage_summary AFTER INSERT ON earlier_usage
        REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION summarise_usage();
    INSERT INTO earlier_usage SELECT * FROM usage_record
        WHERE request_id >= first_id AND request_id < backlog.before_id AND seq <= backlog.last_seq;
    DROP TABLE earlier_usage;
    UPDATE usage_summary_backlog SET before_id = first_id;
    RETURN true;
END
$$;

-- A tilde sorts after every id. Nobody adds records until this transaction ends.
INSERT INTO usage_summary_backlog
SELECT '~', pg_sequence_last_value(pg_get_serial_sequence('usage_record', 'seq'))
WHERE EXISTS (SELECT 1 FROM usage_record);

SELECT summarise_earlier_usage(100000), summarise_earlier_usage(1);
