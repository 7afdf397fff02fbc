-- The estimated part of the costs in usage_summary, in the same periods and groups. Earlier versions
-- write that table, and depend on its columns.
CREATE TABLE estimate_summary (
    length_ms          INTEGER NOT NULL,
    began_ms           INTEGER NOT NULL,
    virtual_key        TEXT NOT NULL,
    team               TEXT NOT NULL,
    customer           TEXT NOT NULL,
    user_name          TEXT NOT NULL,
    model              TEXT NOT NULL,
    provider           TEXT NOT NULL,
    tags               TEXT NOT NULL,
    estimated_nano_usd INTEGER NOT NULL,
    PRIMARY KEY (length_ms, began_ms, virtual_key, team, customer, user_name, model, provider, tags)
) STRICT, WITHOUT ROWID;

-- For the records that a restore copies, and those of an earlier version during a takeover.
CREATE TRIGGER usage_record_estimate_summary AFTER INSERT ON usage_record
WHEN new.basis = 'partial_estimate' AND new.cost_nano_usd > 0
BEGIN
    INSERT INTO estimate_summary
    SELECT length_ms, new.started_at_ms / length_ms * length_ms,
        iif(is_full, new.virtual_key, ''),
        iif(is_full, coalesce(new.team, ''), ''),
        iif(is_full, coalesce(new.customer, ''), ''),
        iif(is_full, coalesce(new.user_name, ''), ''),
        coalesce(new.model_served, new.model_requested),
        coalesce(new.provider, ''),
        iif(is_full, coalesce(new.tags, ''), ''),
        min(new.cost_nano_usd, 1000000000000000)
    FROM (SELECT 86400000 AS length_ms, true AS is_full UNION ALL SELECT 300000, false)
    WHERE true
    ON CONFLICT DO UPDATE SET estimated_nano_usd = estimated_nano_usd + excluded.estimated_nano_usd;
END;
