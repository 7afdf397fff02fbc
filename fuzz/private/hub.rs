//! What must hold for the calls of a site: nothing in them affects what is named `foreign`. This
//! module is part of `cluster::hub`, in fuzz builds only.

use std::sync::Arc;

use cluster_core::site::LedgerEntry;
use policy::{CounterId, KeyHash, Snapshot, Timestamp};
use proto::site as wire;

use super::{SiteScope, Sites, records};
use cluster_store::site_contact::Report;

const FOREIGN: &str = "foreign";

fn site() -> Arc<SiteScope> {
    Arc::new(SiteScope {
        terms: wire::Terms {
            name: "plant".to_owned(),
            allowance_nano_usd: 200_000_000_000,
            offline_for_ms: 86_400_000,
            keeps_local_models: true,
        },
        teams: ["factory".to_owned()].into(),
        providers: ["openai".to_owned()].into(),
    })
}

pub fn report(request: wire::ReportRequest, policy: &Snapshot, now: Timestamp) {
    let site = site();
    let report = Report::new(&request, Arc::clone(&site), &KeyHash::new(b"token"));
    let findings = report.health.iter().map(|health| &health.findings);
    let texts = findings.flat_map(|findings| {
        let reason = findings.rejection.iter().map(|rejection| &rejection.reason);
        reason.chain(&findings.warnings).chain(&findings.degraded)
    });
    for text in texts.chain([&report.version]) {
        assert!(!text.contains(char::is_control), "{text:?}");
    }
    for json in &request.records {
        check_record(json, &site, policy, now);
    }
    for total in records::confine_refusals(request.refusals, &site, policy, now) {
        assert_ne!(total.key, FOREIGN);
    }
}

fn check_record(json: &str, site: &SiteScope, policy: &Snapshot, now: Timestamp) {
    let Ok(record) = records::confine(json, site, policy, now) else {
        return;
    };
    assert_ne!(record.key, FOREIGN);
    assert_ne!(record.provider.as_deref(), Some(FOREIGN));
    assert!(record.team.is_none() || site.has_team(record.team.as_deref()));
    assert!(record.objects.is_empty() && record.started_at <= now);
    assert_eq!(record.tags["site"], site.terms.name);
    for charge in &record.charges {
        assert_own_counter(&charge.counter);
    }
    let confined = serde_json::to_string(&record).expect("a record is JSON");
    let again = records::confine(&confined, site, policy, now);
    assert_eq!(again.expect("a confined record is valid"), record);
}

pub fn lease(request: &wire::LeaseRequest, policy: &Snapshot, now: Timestamp) {
    let site = site();
    let sites = Sites([(KeyHash::new(b"token"), Arc::clone(&site))].into());
    let holder = site.origin(request.installation);
    let mut ledger = LedgerEntry::default();
    let permitted = sites.permit(&site, &request.claims, policy, now);
    for claim in permitted.into_iter().flatten() {
        let asked = claim.request(holder, &ledger);
        let claim = &asked.request.claim;
        assert_own_counter(&claim.counter);
        assert!(claim.leased <= asked.grant.limit, "{asked:?}");
        assert!(asked.grant.share <= site.terms.allowance_nano_usd);
        // The next claim meets what this one has left.
        ledger.version = claim.version;
        ledger.settled = claim.settled[0].1;
        ledger.recent_use += asked.spent;
    }
}

fn assert_own_counter(counter: &str) {
    let id: CounterId = counter.parse().expect("the hub has written the name");
    assert!(!id.entity.contains(FOREIGN), "{counter}");
}
