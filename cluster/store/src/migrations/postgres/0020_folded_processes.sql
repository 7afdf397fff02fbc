-- The processes whose cells are summed up in the rows of counter_cells with the boot 1. Each row has
-- the last folded boot of a node. The row of the largest UUID applies to all other nodes.
CREATE TABLE folded_process (
    node UUID   NOT NULL PRIMARY KEY,
    boot BIGINT NOT NULL
);

INSERT INTO folded_process VALUES ('ffffffff-ffff-ffff-ffff-ffffffffffff', 0);

-- Boots below 6 stand for totals and edge sites.
CREATE FUNCTION is_folded(of_node UUID, of_boot BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN of_boot >= 6 AND of_boot <= coalesce((
        SELECT boot FROM folded_process
        WHERE node IN (of_node, 'ffffffff-ffff-ffff-ffff-ffffffffffff') ORDER BY node LIMIT 1), 0);
END
$$;

-- Nodes repeat the claims of others that the store may have lost. The claim of a folded process would
-- count its usage a second time.
CREATE FUNCTION skip_folded_claim() RETURNS TRIGGER
LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN is_folded(NEW.node, NEW.boot) THEN NULL ELSE NEW END;
END
$$;

CREATE TRIGGER skip_folded_claim BEFORE INSERT ON limit_lease
    FOR EACH ROW WHEN (NEW.boot >= 6) EXECUTE FUNCTION skip_folded_claim();
