-- Logical replication refuses updates and deletions in a table without a primary key. Both tables
-- are small. The id is random, because logical replication does not copy the position of a sequence.
ALTER TABLE usage_late ADD COLUMN id UUID NOT NULL PRIMARY KEY DEFAULT md5(random()::text || clock_timestamp()::text)::uuid;
ALTER TABLE usage_summary_backlog ADD PRIMARY KEY (last_seq);
