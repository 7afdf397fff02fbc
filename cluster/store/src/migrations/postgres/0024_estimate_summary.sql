-- The estimated part of the costs in usage_summary, in the same periods and groups. Few records have
-- one, so a table of its own is smaller than a column there.
CREATE TABLE estimate_summary (
    length_ms          BIGINT NOT NULL,
    began_ms           BIGINT NOT NULL,
    node               UUID NOT NULL,
    group_hash         BYTEA NOT NULL,
    virtual_key        TEXT NOT NULL,
    team               TEXT NOT NULL,
    customer           TEXT NOT NULL,
    user_name          TEXT NOT NULL,
    model              TEXT NOT NULL,
    provider           TEXT NOT NULL,
    tags               TEXT NOT NULL,
    estimated_nano_usd BIGINT NOT NULL,
    PRIMARY KEY (length_ms, began_ms, node, group_hash)
) WITH (fillfactor = 60);

CREATE FUNCTION summarise_estimates() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO estimate_summary AS known
    SELECT length_ms, began_ms, node,
        sha256(convert_to(json_build_array(caller, model, provider)::text, 'UTF8')) AS group_hash,
        caller[1], caller[2], caller[3], caller[4], model, provider, caller[5], sum(cost)
    FROM (
        SELECT length_ms, started_at_ms / length_ms * length_ms AS began_ms, node,
            CASE WHEN is_full THEN array_replace(ARRAY[virtual_key, team, customer, user_name, tags], NULL, '')
                ELSE array_fill(''::text, ARRAY[5]) END AS caller,
            coalesce(model_served, model_requested) AS model,
            coalesce(provider, '') AS provider,
            least(cost_nano_usd, 1000000000000000) AS cost
        FROM fresh CROSS JOIN (VALUES (86400000::bigint, true), (300000, false)) AS period (length_ms, is_full)
        WHERE basis = 'partial_estimate' AND cost_nano_usd > 0
    ) AS estimates
    GROUP BY length_ms, began_ms, node, caller, model, provider
    ORDER BY length_ms, began_ms, node, group_hash
    ON CONFLICT (length_ms, began_ms, node, group_hash) DO UPDATE SET
        estimated_nano_usd = known.estimated_nano_usd + excluded.estimated_nano_usd;
    RETURN NULL;
END
$$;

CREATE TRIGGER usage_record_estimate_summary AFTER INSERT ON usage_record
    REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION summarise_estimates();
