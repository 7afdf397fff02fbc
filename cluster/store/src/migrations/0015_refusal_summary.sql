-- The number of refused requests in each five minutes. Empty texts: none.
CREATE TABLE refusal_summary (
    by_key      INTEGER NOT NULL, -- 0: the sum of all keys, which also have their own rows
    began_ms    INTEGER NOT NULL,
    virtual_key TEXT NOT NULL,
    team        TEXT NOT NULL,
    customer    TEXT NOT NULL,
    cause       TEXT NOT NULL,
    writer      INTEGER NOT NULL, -- a random number of the process that owns the row
    batch       INTEGER NOT NULL, -- its last batch that the row includes
    requests    INTEGER NOT NULL,
    admitted    INTEGER NOT NULL, -- those of them that also have a usage record
    PRIMARY KEY (by_key, began_ms, virtual_key, team, customer, cause, writer)
) STRICT, WITHOUT ROWID;

-- Earlier versions did not count refusals.
ALTER TABLE usage_coverage ADD COLUMN refusals_from_ms INTEGER NOT NULL DEFAULT 0;
UPDATE usage_coverage SET refusals_from_ms = unixepoch() * 1000
    WHERE EXISTS (SELECT 1 FROM usage_summary) OR EXISTS (SELECT 1 FROM refused_request);
