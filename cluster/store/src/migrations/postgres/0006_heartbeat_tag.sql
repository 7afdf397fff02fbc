-- Made with the secret of the cluster, so that others know whose row it is. Older programs leave it.
ALTER TABLE node_heartbeat ADD COLUMN tag BYTEA NOT NULL DEFAULT '';
