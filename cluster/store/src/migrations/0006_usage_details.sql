-- JSON of what decided a cost beside the six counts of tokens; NULL for most requests.
ALTER TABLE usage_record ADD COLUMN details TEXT;
