-- Where the audit log begins after its oldest rows were removed: the last of them.
CREATE TABLE audit_start (
    one     INTEGER NOT NULL PRIMARY KEY CHECK (one = 1),
    seq     BIGINT  NOT NULL,
    hash    BYTEA   NOT NULL,
    keyless BIGINT  NOT NULL, -- how many of the first rows were written without a key
    key_id  TEXT,
    mac     BYTEA   NOT NULL
);
