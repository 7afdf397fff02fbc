//! The outside tests: the real binary as a process, spoken to over sockets,
//! with a provider that is either the mock or a script of the test.
//!
//! `TYR_BIN` and `MOCK_BIN` name the binaries under test; without them cargo's
//! own build of this run is taken. CONTRIBUTING.md says how modules select the tier of a test.

// A test that fails may say so by any means.
#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    missing_debug_implementations,
    unreachable_pub
)]

mod access;
mod access_matrix;
mod accounting;
mod adjust;
mod admin;
mod affinity;
mod alerts;
mod apply;
mod apply_watch;
mod at_once;
mod auth;
mod backup;
mod bad_input;
mod balancer;
mod batches;
mod billing;
mod budget_periods;
mod canary;
mod catalogue;
mod charged_attempts;
mod clouds;
mod commands;
mod console;
mod contained_objects;
mod content;
mod cooldown;
mod cors;
mod cost_header;
mod credentials;
mod crowd;
mod dangling;
mod deadline;
mod disconnect;
mod early_head;
mod edges;
mod edited_budgets;
mod egress;
mod embeddings;
mod endpoints;
mod entities;
mod estimates;
mod explain;
mod failover;
mod fault_matrix;
mod fees;
mod first_token;
mod forms;
mod framing;
mod free_choices;
mod gemini;
mod guided_forms;
mod harness;
mod image_tool;
mod import;
mod intents;
mod isolated;
mod key_names;
mod keys_state;
mod large_events;
mod layers;
mod lifecycle;
mod limits;
mod limits_by_model;
mod listed_models;
mod many_connections;
mod mcp_gateway;
mod mcp_oauth;
mod media;
mod memory;
mod metering;
mod mislabelled;
mod model_identity;
mod model_limits;
mod model_test;
mod money;
mod names;
mod negotiated_prices;
mod objects;
mod on_call;
mod opening;
mod opening_balance;
mod otlp;
mod output_bound;
mod overview;
mod own_servers;
mod own_usage;
mod parsed_size;
mod partial_outage;
mod passthrough;
mod people;
mod plan;
mod pressure;
mod prompts;
mod provider_bill;
mod provider_callers;
mod provider_errors;
mod provider_report;
mod races;
mod realtime;
mod refused_parameters;
mod reload;
mod reports;
mod request_finder;
mod restart;
mod retention;
mod roles;
mod rules;
mod safe_defaults;
mod scopes;
mod sequential;
mod share_reports;
mod sorted_lists;
mod sso;
mod stale_connections;
mod stores;
mod streaming;
mod team_roles;
mod tidy;
mod tight;
mod timeline;
mod tls;
mod token_counts;
mod token_limits;
mod tool_loop;
mod trail;
mod translation;
mod upgrade;
mod users;
mod vendor_rules;
mod websocket;
mod withheld_models;
mod workloads;
mod write_warnings;
mod writes;
