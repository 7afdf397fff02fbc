-- The budgets that the nodes count. A node that has a budget which the list lacks recounts its spend.
CREATE TABLE budget_list (
    shard   BIGINT NOT NULL PRIMARY KEY,
    digest  BIGINT NOT NULL,
    budgets TEXT   NOT NULL -- JSON
);
