-- Sums of usage records for the last 35 days, which make reports fast in every time zone. They only
-- stand in for records that still exist. `resolution.rs` lists the same lengths and levels of detail.
-- Empty texts: none, or not kept at this level.
CREATE TABLE usage_rollup (
    detail             INTEGER NOT NULL, -- 1: teams, customers and models; 2: also keys; 3: everything
    length_ms          BIGINT NOT NULL,
    began_ms           BIGINT NOT NULL,
    node               UUID NOT NULL, -- nodes never wait for a row of another one
    group_hash         BYTEA NOT NULL, -- of the texts below, which may be too long for an index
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
    PRIMARY KEY (detail, length_ms, began_ms, node, group_hash)
) WITH (fillfactor = 80);

-- For the erasure of an end user.
CREATE INDEX usage_rollup_by_user ON usage_rollup (user_name) WHERE user_name <> '';

-- A trigger, so that the sums include the records of earlier versions and cost no round trip. The
-- amounts are those of `summarise_usage`, `summarise_cache_hits` and `summarise_estimates`.
CREATE FUNCTION roll_up_usage() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    most CONSTANT BIGINT := 1000000000000;
BEGIN
    WITH amounts AS MATERIALIZED (
        SELECT started_at_ms, node, virtual_key, coalesce(team, '') AS team, coalesce(customer, '') AS customer,
            coalesce(user_name, '') AS user_name, coalesce(model_served, model_requested) AS model,
            coalesce(provider, '') AS provider, coalesce(tags, '') AS tags,
            coalesce(credential, '') AS credential, model_requested,
            strpos(request_id, '.') = 0 AS is_request,
            end_reason NOT IN ('success', 'refused')
                AND CASE WHEN details LIKE '%"concern":"%' THEN details NOT LIKE '%"concern":"request"%'
                    ELSE end_reason IN ('upstream_error', 'timeout', 'panic')
                        AND (status NOT BETWEEN 400 AND 499 OR status = 429) END AS has_failed,
            least(input_tokens, most) + least(coalesce(more_input_tokens, 0), most) AS input_tokens,
            least(cache_read_tokens, most) AS cache_read_tokens,
            least(cache_write_tokens, most) + least(cache_write_1h_tokens, most) AS cache_write_tokens,
            least(output_tokens, most) + least(reasoning_tokens, most)
                + least(coalesce(more_output_tokens, 0), most) AS output_tokens,
            least(cost_nano_usd, most * 1000) AS cost,
            least(duration_ms, most) AS duration_ms,
            CASE WHEN first_byte_ms IS NOT NULL THEN least(first_byte_ms, most) END AS first_byte_ms,
            CASE WHEN details LIKE '{"saved_nano_usd":%'
                THEN substring(details FROM '^{"saved_nano_usd":([0-9]{1,15})')::bigint END AS saved,
            basis = 'partial_estimate' AS is_estimate
        FROM fresh
    ), grouped AS (
        SELECT detail, length_ms, started_at_ms / length_ms * length_ms AS began_ms, node,
            CASE WHEN detail >= 2 THEN virtual_key ELSE '' END AS virtual_key, team, customer,
            CASE WHEN detail = 3 THEN user_name ELSE '' END AS user_name, model, provider,
            CASE WHEN detail = 3 THEN tags ELSE '' END AS tags,
            CASE WHEN detail = 3 THEN credential ELSE '' END AS credential, model_requested,
            count(*) FILTER (WHERE is_request) AS requests,
            count(*) FILTER (WHERE is_request AND has_failed) AS failed,
            sum(input_tokens) AS input_tokens, sum(cache_read_tokens) AS cache_read_tokens,
            sum(cache_write_tokens) AS cache_write_tokens, sum(output_tokens) AS output_tokens,
            sum(cost) AS cost, sum(duration_ms) AS duration_ms,
            count(first_byte_ms) AS answered, coalesce(sum(first_byte_ms), 0) AS first_byte_ms,
            count(saved) AS cache_hits, coalesce(sum(saved), 0) AS saved,
            coalesce(sum(cost) FILTER (WHERE is_estimate), 0) AS estimated
        FROM amounts CROSS JOIN (VALUES
            (1, 86400000), (1, 3600000), (1, 300000), (2, 7200000), (2, 900000), (3, 3600000)
        ) AS resolution (detail, length_ms)
        GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13
    )
    INSERT INTO usage_rollup AS known
    SELECT detail, length_ms, began_ms, node,
        substring(sha256(convert_to(json_build_array(virtual_key, team, customer, user_name, model, provider,
            tags, credential, model_requested)::text, 'UTF8')) FOR 16) AS group_hash,
        virtual_key, team, customer, user_name, model, provider, tags, credential, model_requested,
        requests, failed, input_tokens, cache_read_tokens, cache_write_tokens, output_tokens, cost,
        duration_ms, answered, first_byte_ms, cache_hits, saved, estimated
    FROM grouped
    -- The order keeps transactions from waiting for each other in a circle.
    ORDER BY detail, length_ms, began_ms, node, group_hash
    ON CONFLICT (detail, length_ms, began_ms, node, group_hash) DO UPDATE SET
        requests = known.requests + excluded.requests,
        failed = known.failed + excluded.failed,
        input_tokens = known.input_tokens + excluded.input_tokens,
        cache_read_tokens = known.cache_read_tokens + excluded.cache_read_tokens,
        cache_write_tokens = known.cache_write_tokens + excluded.cache_write_tokens,
        output_tokens = known.output_tokens + excluded.output_tokens,
        cost_nano_usd = known.cost_nano_usd + excluded.cost_nano_usd,
        duration_ms = known.duration_ms + excluded.duration_ms,
        answered = known.answered + excluded.answered,
        first_byte_ms = known.first_byte_ms + excluded.first_byte_ms,
        cache_hits = known.cache_hits + excluded.cache_hits,
        saved_nano_usd = known.saved_nano_usd + excluded.saved_nano_usd,
        estimated_nano_usd = known.estimated_nano_usd + excluded.estimated_nano_usd;
    RETURN NULL;
END
$$;

-- Triggers run in the order of their names. This one is last, so that an insertion locks rows in the
-- same order as an erasure.
CREATE TRIGGER usage_record_to_rollup AFTER INSERT ON usage_record
    REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION roll_up_usage();

-- Nodes of earlier versions erase an end user only from the tables that they know.
CREATE FUNCTION rename_rollup_user() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE usage_rollup
    SET user_name = new.user_name, tags = new.tags, group_hash = uuid_send(gen_random_uuid())
    WHERE user_name = old.user_name AND user_name <> ''
        AND team = old.team AND customer = old.customer AND tags = old.tags;
    RETURN NULL;
END
$$;

CREATE TRIGGER usage_summary_erasure AFTER UPDATE OF user_name ON usage_summary
    FOR EACH ROW EXECUTE FUNCTION rename_rollup_user();

-- The sums have every record that began at this time or later. Nobody adds records until this
-- transaction ends.
ALTER TABLE usage_coverage ADD COLUMN rollups_from_ms BIGINT NOT NULL DEFAULT 0;
UPDATE usage_coverage SET rollups_from_ms = coalesce((SELECT max(started_at_ms) + 1 FROM usage_record), 0);
