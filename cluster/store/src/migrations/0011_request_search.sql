-- For the search of requests.
CREATE INDEX usage_record_by_key ON usage_record (virtual_key, request_id);
CREATE INDEX usage_record_by_team ON usage_record (team, request_id) WHERE team IS NOT NULL;
CREATE INDEX usage_record_by_user ON usage_record (user_name, request_id) WHERE user_name IS NOT NULL;
CREATE INDEX usage_record_unsuccessful ON usage_record (request_id) WHERE end_reason <> 'success';
CREATE INDEX usage_record_by_client_id
    ON usage_record ((details ->> 'client_request_id'), request_id)
    WHERE details LIKE '%"client_request_id"%';

-- A bounded sample of the requests that were not admitted. Empty texts: none.
CREATE TABLE refused_request (
    request_id        TEXT NOT NULL PRIMARY KEY,
    client_request_id TEXT NOT NULL,
    virtual_key       TEXT NOT NULL,
    team              TEXT NOT NULL,
    customer          TEXT NOT NULL,
    user_name         TEXT NOT NULL,
    model_requested   TEXT NOT NULL,
    limit_id          TEXT NOT NULL,
    record            TEXT NOT NULL -- JSON
) STRICT;

-- Unlike a heartbeat, it outlives its node.
CREATE TABLE node_name (
    node TEXT NOT NULL PRIMARY KEY, -- 32 hexadecimal digits
    name TEXT NOT NULL
) STRICT;
