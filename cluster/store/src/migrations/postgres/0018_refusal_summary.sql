-- The number of refused requests in each five minutes. Empty texts: none.
CREATE TABLE refusal_summary (
    by_key      BIGINT NOT NULL, -- 0: the sum of all keys, which also have their own rows
    began_ms    BIGINT NOT NULL,
    virtual_key TEXT NOT NULL,
    team        TEXT NOT NULL,
    customer    TEXT NOT NULL,
    cause       TEXT NOT NULL,
    writer      BIGINT NOT NULL, -- a random number of the process that owns the row
    batch       BIGINT NOT NULL, -- its last batch that the row includes
    requests    BIGINT NOT NULL,
    admitted    BIGINT NOT NULL, -- those of them that also have a usage record
    PRIMARY KEY (by_key, began_ms, virtual_key, team, customer, cause, writer)
);

-- Earlier versions did not count refusals.
ALTER TABLE usage_coverage ADD COLUMN refusals_from_ms BIGINT NOT NULL DEFAULT 0;
UPDATE usage_coverage SET refusals_from_ms = (extract(epoch FROM now()) * 1000)::bigint
    WHERE EXISTS (SELECT 1 FROM usage_summary) OR EXISTS (SELECT 1 FROM refused_request);
