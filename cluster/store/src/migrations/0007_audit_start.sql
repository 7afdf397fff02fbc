-- Where the audit log begins after its oldest rows were removed: the last of them.
CREATE TABLE audit_start (
    one     INTEGER NOT NULL PRIMARY KEY CHECK (one = 1),
    seq     INTEGER NOT NULL,
    hash    BLOB    NOT NULL,
    keyless INTEGER NOT NULL, -- how many of the first rows were written without a key
    key_id  TEXT,
    mac     BLOB    NOT NULL
) STRICT;
