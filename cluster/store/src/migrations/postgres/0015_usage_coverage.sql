-- One row: the times from which retention has removed nothing, in Unix milliseconds.
CREATE TABLE usage_coverage (
    one             INTEGER NOT NULL PRIMARY KEY CHECK (one = 1),
    records_from_ms BIGINT  NOT NULL, -- of usage_record
    sums_from_ms    BIGINT  NOT NULL  -- of usage_summary and cache_summary
);

-- A trigger, so that it also notes what nodes of earlier versions remove.
CREATE FUNCTION note_removed_usage() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE usage_coverage SET records_from_ms = newest + 1
    FROM (SELECT max(started_at_ms) AS newest FROM removed) AS batch
    WHERE records_from_ms <= newest;
    RETURN NULL;
END
$$;

CREATE TRIGGER usage_record_coverage AFTER DELETE ON usage_record
    REFERENCING OLD TABLE AS removed FOR EACH STATEMENT EXECUTE FUNCTION note_removed_usage();

-- Nodes of earlier versions remove sums together with their records. This keeps each sum that
-- reports rely on: those within the coverage, except sums of five minutes after 35 days.
CREATE FUNCTION keep_covered_sums() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF old.began_ms >= (SELECT sums_from_ms FROM usage_coverage) AND (old.length_ms = 86400000
        OR old.began_ms >= (extract(epoch FROM now()) * 1000)::bigint - 35 * 86400000::bigint) THEN
        RETURN NULL;
    END IF;
    RETURN old;
END
$$;

CREATE TRIGGER usage_summary_coverage BEFORE DELETE ON usage_summary
    FOR EACH ROW EXECUTE FUNCTION keep_covered_sums();

-- Earlier versions left no note of what they removed. If they removed anything, the first record is
-- gone. They always kept the last day.
INSERT INTO usage_coverage
SELECT 1, kept_from, kept_from FROM (
    SELECT CASE WHEN min(seq) = 1
            OR pg_sequence_last_value(pg_get_serial_sequence('usage_record', 'seq')) IS NULL THEN 0
        ELSE least(min(started_at_ms), (extract(epoch FROM now()) * 1000)::bigint - 86400000)
        END AS kept_from
    FROM (SELECT seq, started_at_ms FROM usage_record ORDER BY started_at_ms LIMIT 10000) AS oldest
) AS earlier;
