-- Nodes poll for what edge sites have used, and for the leases that sites should return.
ALTER TABLE counter_cells ADD COLUMN site_changed_at TIMESTAMPTZ;
CREATE INDEX counter_cells_of_sites ON counter_cells (site_changed_at) WHERE site_changed_at IS NOT NULL;

ALTER TABLE limit_lease ADD COLUMN recalled_at TIMESTAMPTZ;
CREATE INDEX limit_lease_recalled ON limit_lease (recalled_at) WHERE recalled_at IS NOT NULL;

-- One row for each database that a site has connected with.
CREATE TABLE site_node (
    node           UUID        NOT NULL PRIMARY KEY,
    site           TEXT        NOT NULL,
    seen_at        TIMESTAMPTZ NOT NULL,
    offline_until  TIMESTAMPTZ NOT NULL, -- its leases count as stranded from then on
    allowance_left BIGINT,               -- nano-dollars
    version        TEXT
) WITH (fillfactor = 60);
