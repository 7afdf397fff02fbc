-- What an edge site knows of its hub, and its leases. Empty on other nodes.
CREATE TABLE site_state (
    name TEXT NOT NULL PRIMARY KEY,
    body TEXT NOT NULL -- JSON
) WITHOUT ROWID;

-- The usage records that the hub has not confirmed.
CREATE TABLE site_outbox (request_id TEXT NOT NULL PRIMARY KEY) WITHOUT ROWID;

CREATE TRIGGER site_outbox_add AFTER INSERT ON usage_record WHEN EXISTS (SELECT 1 FROM site_state)
BEGIN
    INSERT OR IGNORE INTO site_outbox VALUES (NEW.request_id);
END;
