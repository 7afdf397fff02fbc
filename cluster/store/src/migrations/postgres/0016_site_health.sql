-- What each installation of a site has reported. Nodes of 0.3.0 advance seen_at without these columns,
-- so they count only while reported_at keeps up with it.
ALTER TABLE site_node
    ADD COLUMN reported_at         TIMESTAMPTZ,
    ADD COLUMN token_id            BIGINT,      -- the first bytes of the hash of its token
    ADD COLUMN allowance_low_since TIMESTAMPTZ,
    -- Nano-dollars, and the time in which they were spent. Both decay, so their ratio is a moving average.
    ADD COLUMN recent_spend        BIGINT NOT NULL DEFAULT 0,
    ADD COLUMN recent_ms           BIGINT NOT NULL DEFAULT 0,
    -- The rest is null for a site of 0.3.0.
    ADD COLUMN applied_revision    BIGINT,
    ADD COLUMN unsent_records      BIGINT,
    ADD COLUMN clock_offset_ms     BIGINT,
    ADD COLUMN findings            TEXT;        -- JSON: a rejection, warnings and degraded parts
