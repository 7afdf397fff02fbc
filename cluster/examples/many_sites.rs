//! Connects many idle sites to a hub, for `loadtest/benchmarks/many-sites`. Each has its own connection and makes the
//! calls of a real site, but stores nothing.
//!
//! Usage: `many_sites URL CA_FILE TOKEN_PREFIX COUNT DAYS`. Prints a line whenever a site has leased the
//! daily budgets of its keys for so many days, and whenever one receives a revocation.

#![expect(clippy::print_stdout, reason = "the benchmark reads these lines")]

use std::error::Error;
use std::time::Duration;

use cluster::site::{BearerToken, HubAccess, wire};
use tokio::task::JoinSet;
use tonic::Status;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, ca, prefix, count, days] = &arguments[..] else {
        return Err("usage: many_sites URL CA_FILE TOKEN_PREFIX COUNT DAYS".into());
    };
    let mut sites = JoinSet::new();
    for number in 0..count.parse::<u32>()? {
        let token = BearerToken::new(&format!("{prefix}{number}")).ok_or("invalid token")?;
        sites.spawn(run(
            HubAccess {
                url: url.parse()?,
                token,
                ca_pem: Some(std::fs::read_to_string(ca)?),
            },
            days.parse()?,
        ));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(sites.join_next().await.ok_or("no sites")???)
}

async fn run(access: HubAccess, days: i64) -> Result<(), Status> {
    let mut client = access.connect().await?;
    let mut updates = client
        .watch(wire::WatchRequest {
            protocol: cluster::site::BUNDLE_PROTOCOL,
            ..Default::default()
        })
        .await?
        .into_inner();
    let bundle = updates.message().await?.unwrap_or_default();
    let hub_time = client
        .lease(wire::LeaseRequest::default())
        .await?
        .into_inner()
        .now_ms;
    let today = (hub_time / 86_400_000).cast_signed();
    let keys = bundle
        .entities
        .iter()
        .filter(|entity| entity.kind == "virtual_key");
    let claims = keys.flat_map(|key| {
        (today..=today + days).map(|period| wire::Claim {
            counter: format!("virtual_key/{}/usd/1d/calendar", key.name),
            period,
            wanted: u64::MAX,
            ..wire::Claim::default()
        })
    });
    for batch in Vec::from_iter(claims).chunks(cluster_core::site::CLAIMS_PER_ROUND) {
        let response = client
            .lease(wire::LeaseRequest {
                installation: 0,
                claims: batch.to_vec(),
            })
            .await?;
        if response
            .into_inner()
            .grants
            .iter()
            .any(|grant| grant.amount == 0)
        {
            return Err(Status::failed_precondition("the hub has refused a lease"));
        }
    }
    println!("connected");
    let report = wire::ReportRequest {
        allowance_left_nano_usd: u64::MAX,
        health: Some(wire::Health {
            applied_revision: bundle.revision,
            ..wire::Health::default()
        }),
        ..wire::ReportRequest::default()
    };
    let mut heartbeats = tokio::time::interval(Duration::from_secs(10));
    loop {
        tokio::select! {
            _ = heartbeats.tick() => drop(client.report(report.clone()).await?),
            update = updates.message() => {
                let update = update?.ok_or_else(|| Status::unavailable("the stream has ended"))?;
                if update.entities.iter().any(|it| it.kind == cluster::REVOCATION_KIND) {
                    println!("revoked");
                }
            }
        }
    }
}
