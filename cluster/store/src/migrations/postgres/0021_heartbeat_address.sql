-- The gossip address, at which nodes that share this database find each other.
ALTER TABLE node_heartbeat ADD COLUMN address TEXT;
