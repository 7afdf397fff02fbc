//! Connects many idle sites to a hub, for `loadtest/many-sites`. Each has its own connection and makes the
//! calls of a real site, but stores nothing.
//!
//! Usage: `many_sites URL CA_FILE TOKEN_PREFIX COUNT BUDGET`. Prints a line whenever a site has its
//! lease, and whenever one receives a revocation.

#![expect(clippy::print_stdout, reason = "the benchmark reads these lines")]

use std::error::Error;
use std::time::Duration;

use cluster::site::{BearerToken, HubAccess, wire};
use tokio::task::JoinSet;
use tonic::Status;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, ca, prefix, count, budget] = &arguments[..] else {
        return Err("usage: many_sites URL CA_FILE TOKEN_PREFIX COUNT BUDGET".into());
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
            budget.clone(),
        ));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(sites.join_next().await.ok_or("no sites")???)
}

async fn run(access: HubAccess, counter: String) -> Result<(), Status> {
    let mut client = access.connect().await?;
    let mut updates = client
        .watch(wire::WatchRequest::default())
        .await?
        .into_inner();
    updates.message().await?;
    client
        .lease(wire::LeaseRequest {
            installation: 0,
            claims: vec![wire::Claim {
                counter,
                wanted: u64::MAX,
                ..wire::Claim::default()
            }],
        })
        .await?;
    println!("connected");
    let mut heartbeats = tokio::time::interval(Duration::from_secs(10));
    loop {
        tokio::select! {
            _ = heartbeats.tick() => drop(client.report(wire::ReportRequest::default()).await?),
            update = updates.message() => {
                let update = update?.ok_or_else(|| Status::unavailable("the stream has ended"))?;
                if update.entities.iter().any(|it| it.kind == cluster::REVOCATION_KIND) {
                    println!("revoked");
                }
            }
        }
    }
}
