-- Reports read the records of times that the sums do not cover exactly.
CREATE INDEX usage_record_by_start ON usage_record (started_at_ms);
