-- The value of each key is `sk-litellm-` and its alias.
CREATE FUNCTION hashed(alias text) RETURNS text
    RETURN encode(sha256(convert_to('sk-litellm-' || alias, 'UTF8')), 'hex');

-- Inserts a row with the given columns, and the schema's defaults in the others.
CREATE PROCEDURE put(name text, fields jsonb) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('INSERT INTO %1$I (%2$s) SELECT %2$s FROM jsonb_populate_record(NULL::%1$I, $1)', 'LiteLLM_' || name,
        (SELECT string_agg(quote_ident(field), ',') FROM jsonb_object_keys(fields) field)) USING fields;
END $$;

CREATE PROCEDURE put_key(alias text, fields jsonb) LANGUAGE plpgsql AS $$
BEGIN
    CALL put('VerificationToken', jsonb_build_object('token', hashed(alias), 'key_alias', alias) || fields);
END $$;

ALTER TABLE "LiteLLM_VerificationToken" ADD future_limit integer;

CALL put('BudgetTable', '{"budget_id": "tier", "max_budget": 50, "rpm_limit": 600}');
CALL put('OrganizationTable', '{"organization_id": "o1", "organization_alias": "Acme", "budget_id": "tier", "spend": 7}');
CALL put('TeamTable', '{"team_id": "t1", "team_alias": "R&D / \"Süd\", 1", "organization_id": "o1", "models": ["small"],
    "max_budget": 100, "budget_duration": "30d", "budget_reset_at": "2999-01-01", "spend": 12.300000000000002}');
CALL put('TeamTable', '{"team_id": "t2", "blocked": true}');
CALL put('TeamTable', '{"team_id": "t3", "team_alias": "members", "metadata": {"team_member_budget_id": "tier"}}');
CALL put('TeamTable', '{"team_id": "t4", "team_alias": "health-eu"}');
CALL put('TeamTable', '{"team_id": "t5", "team_alias": "legacy", "models": ["gone"]}');
CALL put('PolicyAttachmentTable', '{"policy_name": "hipaa", "teams": ["health-*"]}');
CALL put('UserTable', '{"user_id": "ann", "user_email": "ann@example.com", "password": "hunter2", "models": ["large"], "max_budget": 9, "spend": 2}');
CALL put('UserTable', '{"user_id": "eve", "metadata": {"scim_active": false}}');
CALL put('TeamMembership', '{"user_id": "ann", "team_id": "t3", "spend": 3}');
CALL put('ProjectTable', '{"project_id": "p1", "models": ["large"]}');
CALL put('AccessGroupTable', '{"access_group_id": "g1", "access_model_names": ["large"]}');
CALL put('DeprecatedVerificationToken', jsonb_build_object('token', hashed('rotated'), 'active_token_id', hashed('open'), 'revoke_at', '2999-01-01'));
CALL put('BudgetWindowSpend', jsonb_build_object('entity_type', 'key', 'entity_id', hashed('limited'), 'window_duration', '1mo', 'spend', 0.5));

CALL put_key('open', '{"allowed_routes": ["llm_api_routes"], "metadata": {"owner": "ops"}, "expires": "2999-01-01 10:00:00.123"}');
CALL put_key('unnamed', '{"key_alias": null, "models": ["small", "gone"], "aliases": "{}"}');
CALL put_key('twin-1', '{"key_alias": "twin\n#", "models": ["cheap"]}');
CALL put_key('twin-2', '{"key_alias": "twin\n#", "models": ["quick"]}');
CALL put_key('pattern', '{"models": ["openai/*"]}');
CALL put_key('general', '{"models": ["general"]}');
CALL put_key('grouped', '{"models": ["small"], "access_group_ids": ["g1"]}');
CALL put_key('of-team', '{"team_id": "t1", "user_id": "ann", "models": ["all-team-models"]}');
CALL put_key('personal', '{"user_id": "ann"}');
CALL put_key('of-project', '{"project_id": "p1", "organization_id": "o1"}');
CALL put_key('sole-member', '{"team_id": "t3", "user_id": "ann"}');
CALL put_key('guarded', '{"metadata": {"guardrails": ["secrets"]}}');
CALL put_key('limited', '{"budget_id": "tier", "tpm_limit": 9223372036854775807, "max_parallel_requests": 8, "spend": 1e-5,
    "metadata": {"model_rpm_limit": {"small": 30}}, "model_max_budget": {"small": {"budget_limit": "5", "time_period": "1d"}},
    "budget_limits": [{"budget_duration": "1mo", "max_budget": 4}]}');
CALL put_key('spent', '{"max_budget": 5, "spend": 5.5}');
CALL put_key('due-for-reset', '{"max_budget": 5, "spend": 5.5, "budget_duration": "1d", "budget_reset_at": "2020-01-01"}');
CALL put_key('expired', '{"expires": "2020-01-01"}');
CALL put_key('dashboard', '{"team_id": "litellm-dashboard"}');
CALL put_key('unhashed', '{"token": "sk-litellm-unhashed"}');
CALL put_key('blocked', '{"blocked": true}');
CALL put_key('of-blocked-team', '{"team_id": "t2"}');
CALL put_key('of-deleted-team', '{"team_id": "t0"}');
CALL put_key('of-former-user', '{"user_id": "eve"}');
CALL put_key('with-policy', '{"team_id": "t4"}');
CALL put_key('no-models', '{"team_id": "t5"}');
CALL put_key('shared-1', '{"team_id": "t3", "user_id": "bob"}');
CALL put_key('shared-2', '{"team_id": "t3", "user_id": "bob"}');
CALL put_key('routes', '{"allowed_routes": ["/embeddings"]}');
CALL put_key('unguarded', '{"metadata": {"guardrails": ["lakera"]}}');
CALL put_key('negative', '{"max_budget": -1}');
CALL put_key('future', '{"future_limit": 1}');
