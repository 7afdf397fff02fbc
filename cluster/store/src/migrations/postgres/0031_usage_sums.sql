-- One trigger fills usage_summary and usage_rollup. Grouping the records is most of its work, so it groups them
-- once, by five minutes and in full detail, and derives the eight resolutions from those groups.
CREATE OR REPLACE FUNCTION summarise_usage() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    most CONSTANT BIGINT := 1000000000000;
BEGIN
    WITH finest AS MATERIALIZED (
        SELECT started_at_ms / 300000 * 300000 AS began_ms, node, virtual_key, coalesce(team, '') AS team,
            coalesce(customer, '') AS customer, coalesce(user_name, '') AS user_name,
            coalesce(model_served, model_requested) AS model, coalesce(provider, '') AS provider,
            coalesce(tags, '') AS tags, coalesce(credential, '') AS credential, model_requested,
            count(*) FILTER (WHERE strpos(request_id, '.') = 0) AS requests,
            count(*) FILTER (WHERE end_reason NOT IN ('success', 'refused') AND strpos(request_id, '.') = 0
                AND CASE WHEN details LIKE '%"concern":"%' THEN details NOT LIKE '%"concern":"request"%'
                    ELSE end_reason IN ('upstream_error', 'timeout', 'panic')
                        AND (status NOT BETWEEN 400 AND 499 OR status = 429) END) AS failed,
            sum(least(input_tokens, most) + least(coalesce(more_input_tokens, 0), most))::bigint AS input_tokens,
            sum(least(cache_read_tokens, most))::bigint AS cache_read_tokens,
            sum(least(cache_write_tokens, most) + least(cache_write_1h_tokens, most))::bigint AS cache_write_tokens,
            sum(least(output_tokens, most) + least(reasoning_tokens, most)
                + least(coalesce(more_output_tokens, 0), most))::bigint AS output_tokens,
            sum(least(cost_nano_usd, most * 1000))::bigint AS cost,
            sum(least(duration_ms, most))::bigint AS duration_ms,
            count(first_byte_ms) AS answered,
            sum(least(coalesce(first_byte_ms, 0), most))::bigint AS first_byte_ms,
            count(saved) AS cache_hits, coalesce(sum(saved), 0)::bigint AS saved,
            sum(CASE WHEN basis = 'partial_estimate' THEN least(cost_nano_usd, most * 1000) ELSE 0 END)::bigint
                AS estimated
        FROM fresh, LATERAL (SELECT CASE WHEN details LIKE '{"saved_nano_usd":%'
            THEN substring(details FROM '^{"saved_nano_usd":([0-9]{1,15})')::bigint END AS saved) AS hit
        GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11
    ), grouped AS MATERIALIZED (
        -- Detail 0 has only models. The summary has no credentials and no requested models.
        SELECT is_rollup, detail, length_ms, began_ms / length_ms * length_ms AS began_ms, node,
            CASE WHEN detail >= 2 THEN virtual_key ELSE '' END AS virtual_key,
            CASE WHEN detail >= 1 THEN team ELSE '' END AS team,
            CASE WHEN detail >= 1 THEN customer ELSE '' END AS customer,
            CASE WHEN detail = 3 THEN user_name ELSE '' END AS user_name, model, provider,
            CASE WHEN detail = 3 THEN tags ELSE '' END AS tags,
            CASE WHEN is_rollup AND detail = 3 THEN credential ELSE '' END AS credential,
            CASE WHEN is_rollup THEN model_requested ELSE '' END AS model_requested,
            sum(requests) AS requests, sum(failed) AS failed, sum(input_tokens) AS input_tokens,
            sum(cache_read_tokens) AS cache_read_tokens, sum(cache_write_tokens) AS cache_write_tokens,
            sum(output_tokens) AS output_tokens, sum(cost) AS cost, sum(duration_ms) AS duration_ms,
            sum(answered) AS answered, sum(first_byte_ms) AS first_byte_ms, sum(cache_hits) AS cache_hits,
            sum(saved) AS saved, sum(estimated) AS estimated
        FROM finest CROSS JOIN (VALUES
            (false, 3, 86400000), (false, 0, 300000),
            (true, 1, 86400000), (true, 1, 3600000), (true, 1, 300000), (true, 2, 7200000), (true, 2, 900000),
            (true, 3, 3600000)
        ) AS resolution (is_rollup, detail, length_ms)
        GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14
    ), summarised AS (
        INSERT INTO usage_summary AS known
        SELECT length_ms, began_ms, node,
            sha256(convert_to(json_build_array(virtual_key, team, customer, user_name, model, provider,
                tags)::text, 'UTF8')) AS group_hash,
            virtual_key, team, customer, user_name, model, provider, tags, requests, failed, input_tokens,
            cache_read_tokens, cache_write_tokens, output_tokens, cost, duration_ms, answered, first_byte_ms
        FROM grouped WHERE NOT is_rollup
        -- The order keeps transactions from waiting for each other in a circle.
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
            first_byte_ms = known.first_byte_ms + excluded.first_byte_ms
        RETURNING 1
    )
    INSERT INTO usage_rollup AS known
    SELECT detail, length_ms, began_ms, node,
        substring(sha256(convert_to(json_build_array(virtual_key, team, customer, user_name, model, provider,
            tags, credential, model_requested)::text, 'UTF8')) FOR 16) AS group_hash,
        virtual_key, team, customer, user_name, model, provider, tags, credential, model_requested,
        requests, failed, input_tokens, cache_read_tokens, cache_write_tokens, output_tokens, cost,
        duration_ms, answered, first_byte_ms, cache_hits, saved, estimated
    FROM grouped
    -- The count makes the summary come first, so that an insertion locks rows in the same order as an erasure.
    WHERE is_rollup AND (SELECT count(*) FROM summarised) > 0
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

DROP TRIGGER usage_record_to_rollup ON usage_record;
DROP FUNCTION roll_up_usage;
