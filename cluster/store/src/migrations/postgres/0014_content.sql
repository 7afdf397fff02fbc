-- The content log. A request refers to its messages, each of which is stored once per key, user and day.
CREATE TABLE content_blob (
    id           TEXT COLLATE "C" NOT NULL PRIMARY KEY, -- of the request, or a keyed hash
    virtual_key  TEXT NOT NULL,
    user_name    TEXT NOT NULL, -- empty: none
    kept_from_ms BIGINT NOT NULL, -- the retention counts from this time
    body         TEXT NOT NULL -- compressed and encrypted
);
CREATE INDEX content_blob_by_age ON content_blob (kept_from_ms);
CREATE INDEX content_blob_by_key ON content_blob (virtual_key);
CREATE INDEX content_blob_by_user ON content_blob (user_name);

-- What the response cache has saved, in the periods and groups of usage_summary. Earlier versions
-- write that table, and depend on its columns.
CREATE TABLE cache_summary (
    length_ms      BIGINT NOT NULL,
    began_ms       BIGINT NOT NULL,
    node           UUID NOT NULL,
    group_hash     BYTEA NOT NULL,
    virtual_key    TEXT NOT NULL,
    team           TEXT NOT NULL,
    customer       TEXT NOT NULL,
    user_name      TEXT NOT NULL,
    model          TEXT NOT NULL,
    provider       TEXT NOT NULL,
    tags           TEXT NOT NULL,
    cache_hits     BIGINT NOT NULL,
    saved_nano_usd BIGINT NOT NULL,
    PRIMARY KEY (length_ms, began_ms, node, group_hash)
) WITH (fillfactor = 60);

CREATE FUNCTION summarise_cache_hits() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO cache_summary AS known
    SELECT length_ms, began_ms, node,
        sha256(convert_to(json_build_array(caller, model, provider)::text, 'UTF8')) AS group_hash,
        caller[1], caller[2], caller[3], caller[4], model, provider, caller[5], count(*), sum(saved)
    FROM (
        SELECT length_ms, started_at_ms / length_ms * length_ms AS began_ms, node,
            CASE WHEN is_full THEN array_replace(ARRAY[virtual_key, team, customer, user_name, tags], NULL, '')
                ELSE array_fill(''::text, ARRAY[5]) END AS caller,
            coalesce(model_served, model_requested) AS model,
            coalesce(provider, '') AS provider,
            substring(details FROM '^{"saved_nano_usd":([0-9]{1,15})')::bigint AS saved
        FROM fresh CROSS JOIN (VALUES (86400000::bigint, true), (300000, false)) AS period (length_ms, is_full)
        WHERE details LIKE '{"saved_nano_usd":%'
    ) AS hits
    GROUP BY length_ms, began_ms, node, caller, model, provider
    ORDER BY length_ms, began_ms, node, group_hash
    ON CONFLICT (length_ms, began_ms, node, group_hash) DO UPDATE SET
        cache_hits = known.cache_hits + excluded.cache_hits,
        saved_nano_usd = known.saved_nano_usd + excluded.saved_nano_usd;
    RETURN NULL;
END
$$;

CREATE TRIGGER usage_record_cache_summary AFTER INSERT ON usage_record
    REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION summarise_cache_hits();
