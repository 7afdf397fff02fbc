-- The content log. A request refers to its messages, each of which is stored once per key, user and day.
CREATE TABLE content_blob (
    id           TEXT NOT NULL PRIMARY KEY, -- of the request, or a keyed hash
    virtual_key  TEXT NOT NULL,
    user_name    TEXT NOT NULL, -- empty: none
    kept_from_ms INTEGER NOT NULL, -- the retention counts from this time
    body         TEXT NOT NULL -- compressed and encrypted
) STRICT;
CREATE INDEX content_blob_by_age ON content_blob (kept_from_ms);
CREATE INDEX content_blob_by_key ON content_blob (virtual_key);
CREATE INDEX content_blob_by_user ON content_blob (user_name);

-- What the response cache has saved, in the periods and groups of usage_summary. Earlier versions
-- write that table, and depend on its columns.
CREATE TABLE cache_summary (
    length_ms      INTEGER NOT NULL,
    began_ms       INTEGER NOT NULL,
    virtual_key    TEXT NOT NULL,
    team           TEXT NOT NULL,
    customer       TEXT NOT NULL,
    user_name      TEXT NOT NULL,
    model          TEXT NOT NULL,
    provider       TEXT NOT NULL,
    tags           TEXT NOT NULL,
    cache_hits     INTEGER NOT NULL,
    saved_nano_usd INTEGER NOT NULL,
    PRIMARY KEY (length_ms, began_ms, virtual_key, team, customer, user_name, model, provider, tags)
) STRICT, WITHOUT ROWID;
