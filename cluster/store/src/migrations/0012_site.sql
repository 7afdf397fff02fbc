-- What an edge site knows of its hub, and its leases. Empty on other nodes.
CREATE TABLE site_state (
    name TEXT NOT NULL PRIMARY KEY,
    body TEXT NOT NULL -- JSON
) WITHOUT ROWID;

-- The usage records that the hub has not confirmed.
CREATE TABLE site_outbox (request_id TEXT NOT NULL PRIMARY KEY) WITHOUT ROWID;
