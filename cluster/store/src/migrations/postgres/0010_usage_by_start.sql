-- Reports read the records of times that the sums do not cover exactly. Inserts wait while the index
-- is built, so the operator of a large table may have created it concurrently before.
CREATE INDEX IF NOT EXISTS usage_record_by_start ON usage_record (started_at_ms);
