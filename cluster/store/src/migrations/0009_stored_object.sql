-- Objects that providers keep for virtual keys: responses, conversations, files, batches.
CREATE TABLE stored_object (
    id            TEXT    NOT NULL, -- the provider's; two providers may choose the same
    owner         TEXT    NOT NULL, -- the name of a virtual key
    kind          TEXT    NOT NULL,
    provider      TEXT    NOT NULL,
    credential    TEXT    NOT NULL,
    endpoint      INTEGER NOT NULL, -- a number for the provider's address
    created_at_ms INTEGER NOT NULL,
    expires_at_ms INTEGER NOT NULL,
    body          TEXT,             -- what a list shows of it; NULL: it is never listed
    job           TEXT,             -- JSON of what settles its cost; NULL: nothing is pending
    job_node      BLOB    NOT NULL, -- the node that watches the job
    job_until_ms  INTEGER NOT NULL, -- after that, another node may
    PRIMARY KEY (id, owner)
) WITHOUT ROWID;

CREATE INDEX stored_object_by_expiry ON stored_object (expires_at_ms);
CREATE INDEX stored_object_by_owner ON stored_object (owner, kind, created_at_ms, id)
    WHERE body IS NOT NULL;
CREATE INDEX stored_object_by_job ON stored_object (job_until_ms) WHERE job IS NOT NULL;
