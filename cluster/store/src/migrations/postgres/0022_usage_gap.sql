-- Times for which a node has found that usage records are lost, as after a restore.
CREATE TABLE usage_gap (
    from_ms  BIGINT NOT NULL,
    until_ms BIGINT NOT NULL,
    PRIMARY KEY (from_ms, until_ms)
);
