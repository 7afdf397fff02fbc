-- A record that says whom its fault concerns counts as failed by that, and no longer by its status.
-- The rest of the function is unchanged.
CREATE OR REPLACE FUNCTION summarise_usage() RETURNS trigger LANGUAGE plpgsql AS $$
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
                AND end_reason NOT IN ('success', 'refused')
                AND CASE WHEN details LIKE '%"concern":"%' THEN details NOT LIKE '%"concern":"request"%'
                    ELSE end_reason IN ('upstream_error', 'timeout', 'panic')
                        AND (status NOT BETWEEN 400 AND 499 OR status = 429) END) AS failed,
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
