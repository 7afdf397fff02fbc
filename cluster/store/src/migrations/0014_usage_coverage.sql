-- One row: the times from which retention has removed nothing, in Unix milliseconds.
CREATE TABLE usage_coverage (
    one             INTEGER NOT NULL PRIMARY KEY CHECK (one = 1),
    records_from_ms INTEGER NOT NULL, -- of usage_record
    sums_from_ms    INTEGER NOT NULL  -- of usage_summary and cache_summary
) STRICT;

-- Earlier versions removed records and sums together, without a note. If they did, the first record
-- is gone, or the oldest one has no sums. They always kept the last day.
INSERT INTO usage_coverage
SELECT 1, kept_from, kept_from FROM (
    SELECT CASE WHEN first_row > 1 OR first_record < coalesce(first_sum, yesterday)
        THEN min(max(first_record, coalesce(first_sum, yesterday)), yesterday) ELSE 0 END AS kept_from
    FROM (SELECT
        (SELECT min(rowid) FROM usage_record) AS first_row,
        (SELECT min(started_at_ms) FROM usage_record) AS first_record,
        (SELECT min(began_ms) FROM usage_summary WHERE length_ms = 86400000) AS first_sum,
        (unixepoch() - 86400) * 1000 AS yesterday)
);
