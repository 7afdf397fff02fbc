//! The tests that run on both stores: here on SQLite, and in `make test-cluster` on Postgres.
//!
//! The compiler reports a test that is missing from this list as dead code.

macro_rules! store_suite {
    ($store:expr) => {
        $crate::stores::store_suite! {
            $store;
            adjust => a_reset_counts_from_zero_and_leaves_what_is_in_flight,
            adjust => an_override_replaces_the_amount_and_goes,
            agents::sessions => an_erasure_takes_the_ids_of_sessions_and_keeps_their_totals,
            agents::sessions => each_miss_has_its_cause_and_cost,
            apply::rollback => a_removal_is_undone_with_value_and_spend_after_a_key_rotation,
            at_once => limits_made_by_the_api_hold_at_every_scope,
            budget_periods => prepaid_credit_stays_spent_until_it_is_raised,
            content::cache => a_hit_has_the_same_bytes_and_is_reported_as_a_saving,
            content::log => a_confined_erasure_spares_namesakes,
            content::log => erasure_removes_the_content_and_the_name_but_not_the_totals,
            edited_budgets => an_edit_renews_no_budget,
            export => an_erasure_reaches_the_export_without_the_name,
            export => each_record_is_exported_once_through_an_outage_and_a_crash,
            key_names => overrides_end_with_their_key_and_spend_stays_in_its_team,
            keys_state => a_revoked_key_is_refused_at_once_and_for_good,
            keys_state => a_rotated_key_has_two_values_for_its_grace,
            lifecycle => every_kind_is_made_changed_kept_and_taken_away,
            names => awkward_names_work_everywhere,
            negotiated_prices => reservations_records_and_reports_by_credential_have_the_negotiated_price,
            opening_balance => a_new_budget_counts_its_period_and_a_balance_adds_to_that,
            overview => reports_count_every_refusal_by_cause,
            plan => a_replay_says_who_is_refused_and_what_it_costs,
            provider_bill => reports_and_budgets_agree_with_the_providers_ledger,
            races => of_writes_at_once_one_wins,
            reports => a_request_is_in_exactly_one_of_two_adjoining_reports,
            request_finder => each_filter_finds_its_requests,
            request_finder => records_searches_and_reports_agree_on_outcomes,
            retention => csv_has_all_rows,
            retention => daily_sums_outlive_records_and_reports_say_what_they_lack,
            retention => failures_and_rejections_count_every_request,
            retention => latencies_and_failed_attempts_outlive_their_records,
            retention => records_are_kept_until_they_are_exported,
            sorted_lists => keys_sort_by_spend_expiry_and_last_use,
            team_roles => no_route_shows_or_changes_a_foreign_team,
            trail => each_change_leaves_a_row,
        }
    };
    ($store:expr; $($($module:ident)::+ => $test:ident,)+) => {
        $(
            #[test]
            fn $test() {
                crate::$($module)::+::$test(&$store);
            }
        )+
    };
}
pub(crate) use store_suite;

store_suite!(crate::harness::store::Sqlite);
